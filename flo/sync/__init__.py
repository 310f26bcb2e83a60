"""The blocking client, for programs and threads without an event loop.

Example:
    from flo.sync import FloClient

    with FloClient("localhost:9000") as client:
        client.kv.put("greeting", b"hello")
        print(client.kv.get("greeting").value)  # b'hello'

It has the methods, options, results and errors of `flo.FloClient`, without `await`; import those
from `flo`. Any number of threads may share one client.
"""

from flo._worker.blocking_contexts import QueueContext, StreamContext
from flo.functions.app import App
from flo.functions.blocking import Context
from flo.sync._action_tasks import WorkerOperations
from flo.sync._actions import ActionOperations
from flo.sync._client import FloClient
from flo.sync._election import Election
from flo.sync._entities import EntityOperations
from flo.sync._keys import KeyOperations
from flo.sync._kv import KVOperations
from flo.sync._kv_serializable import SerializableTransaction
from flo.sync._kv_txn import Transaction
from flo.sync._lock import Lock
from flo.sync._namespaces import NamespaceOperations
from flo.sync._projections import ProjectionOperations
from flo.sync._queue import QueueOperations
from flo.sync._run import Run
from flo.sync._runs import RunOperations
from flo.sync._schedules import ScheduleOperations
from flo.sync._secrets import SecretOperations
from flo.sync._streams import StreamOperations
from flo.sync._subscription import Subscription
from flo.sync._subscription_groups import SubscriptionGroupOperations
from flo.sync._worker import FunctionWorker, QueueWorker, StreamWorker
from flo.sync._workflows import WorkflowOperations

__all__ = [
    "ActionOperations",
    "App",
    "Context",
    "Election",
    "EntityOperations",
    "FloClient",
    "FunctionWorker",
    "KVOperations",
    "KeyOperations",
    "Lock",
    "NamespaceOperations",
    "ProjectionOperations",
    "QueueContext",
    "QueueOperations",
    "QueueWorker",
    "Run",
    "RunOperations",
    "ScheduleOperations",
    "SecretOperations",
    "SerializableTransaction",
    "StreamContext",
    "StreamOperations",
    "StreamWorker",
    "Subscription",
    "SubscriptionGroupOperations",
    "Transaction",
    "WorkerOperations",
    "WorkflowOperations",
]
