"""The Python client of Flo: key-value data, queues, streams and durable functions.

Example:
    import asyncio
    from flo import FloClient

    async def main() -> None:
        async with FloClient("localhost:9000") as client:
            await client.kv.put("greeting", b"hello")
            found = await client.kv.get("greeting")
            print(found.value)  # b'hello'

    asyncio.run(main())

`flo.sync` has the same client for programs without an event loop.
"""

__distribution__ = "flo-cluster"

from typing import TYPE_CHECKING

from flo._lazy import lazy_attributes as _lazy_attributes

# A public name is in this table, in the imports for type checkers, and in `__all__`.
_EXPORTS = {
    "flo._readiness": "Readiness",
    "flo._rpc.health": "ClientHealth NodeHealth",
    "flo._rpc.observer": """CallFinished CallRetried ClientEvent ClientObserver Connected
        ConnectFailed Disconnected MessageHandled RecordHandled""",
    "flo._version": "__version__",
    "flo.action_context": "ActionContext ActionHandler ActionResult ActionWorkerOptions",
    "flo.action_types": """ActionDeleteOptions ActionInfo ActionInvokeOptions ActionInvokeResult
        ActionListOptions ActionListResult ActionListRunsOptions ActionListRunsResult
        ActionRegisterOptions ActionRunStatus ActionStatusOptions ActionType RunStatus
        TaskAssignment WorkerAwaitOptions WorkerAwaitResult WorkerCompleteOptions WorkerFailOptions
        WorkerInfo WorkerListOptions WorkerListResult WorkerRegisterOptions WorkerStatus
        WorkerTouchOptions WorkerType""",
    "flo.actions": "ActionOperations WorkerOperations",
    "flo.argument_types": "Duration Payload",
    "flo.client": "FloClient",
    "flo.election": "Election Leader",
    "flo.exceptions": """BadRequestError BlockTooLongError ConflictError ConnectionFailedError
        CrossShardError FloError GenericServerError IncompleteResponseError InternalServerError
        InvalidChecksumError InvalidEndpointError InvalidMagicError KeyTooLargeError LeaseLostError
        LockLostError LockNotAcquiredError NamespaceTooLargeError NonRetryableError PutManyError
        NoSuchTransactionError NotConnectedError NotFoundError OverloadedError PayloadTooLargeError
        ProtocolError RateLimitedError RequestTimeoutError RetryAfterError RunFailedError
        ServerError StepError TableMismatchError TransactionTooLargeError TxnFinishedError
        TxnUnsupportedOpError UnauthorizedError UnavailableError UnexpectedEofError UpcastError
        ValidationError ValueTooLargeError WaitTimeoutError WrongLoopError is_connection_error""",
    "flo.export_types": "ImportResult",
    "flo.functions._sourcing.subscription": "Subscription",
    "flo.functions.app": "App Function",
    "flo.functions.context": "Context",
    "flo.functions.current": "Call CurrentRun Middleware current_run",
    "flo.functions.endpoint": "FunctionEndpoint",
    "flo.functions.entities": "EntityOperations",
    "flo.functions.entity_types": "Appended EntityInfo EntitySnapshot",
    "flo.functions.event_types": "Event",
    "flo.functions.job_types": "Failure OutputChunk Progress",
    "flo.functions.outbox": "Outbox",
    "flo.functions.projection": "Projection",
    "flo.functions.projection_types": "ProjectionInfo",
    "flo.functions.projections": "ProjectionOperations",
    "flo.functions.run": "Run",
    "flo.functions.run_types": """BulkResult Emitted FunctionInfo RunDetails RunEntry RunInfo
        RunNote RunStep""",
    "flo.functions.runs": "RunOperations",
    "flo.functions.schedule_types": "ScheduleInfo",
    "flo.functions.schedules": "ScheduleOperations",
    "flo.functions.secret_types": "SecretInfo",
    "flo.functions.secrets": "SecretOperations",
    "flo.functions.subscription_groups": "SubscriptionGroupOperations",
    "flo.functions.topic_types": "Published SubscriptionGroupInfo WebhookReply",
    "flo.functions.webhooks": "Webhook",
    "flo.functions.upcasters": "Upcasters",
    "flo.functions.worker": "FunctionWorker",
    "flo.key_types": "AuditRecord AuditResult KeyChange KeyInfo KeyListResult NewKey",
    "flo.keys": "KeyOperations",
    "flo.kv_serializable": "SerializableTransaction",
    "flo.kv_txn": "Transaction",
    "flo.lock": "Lock",
    "flo.namespace_types": """NamespaceConfigureOptions NamespaceInfo NamespaceListOptions
        NamespaceListResult NamespaceUsage NamespaceUsageResult""",
    "flo.retry": "DEFAULT_RETRY_POLICY RetryPolicy",
    "flo.types": """AckOptions Condition DeleteOptions Delivery DequeueOptions DequeueResult
        DlqListOptions DlqRequeueOptions EnqueueOptions GetJsonResult GetOptions GetResult GroupInfo
        GroupMember GroupMode GroupSummary HistoryOptions IncrResult KVBeginResult KVChange
        KVCommitResult KVExistsOptions KVExpireOptions KVIncrOptions KVJsonOptions KVMGetOptions
        Message MessageSeq MGetEntry NackOptions OpCode PeekOptions PendingEntry PutOptions
        PutResult QueueConfigureOptions QueueInfo QueueItem QueueListOptions QueueListResult
        QueueTouchOptions QueueUsage Ran Reason ScanOptions ScanResult StatusCode StorageTier
        StreamAlterOptions StreamAppendOptions StreamAppendResult StreamClaimResult
        StreamCreateOptions StreamGroupAckOptions StreamGroupConfigureOptions
        StreamGroupCreateOptions StreamGroupJoinOptions StreamGroupNackOptions
        StreamGroupReadOptions StreamGroupTouchOptions StreamID StreamInfo StreamInfoOptions
        StreamItem StreamListOptions StreamListResult StreamReadOptions StreamReadResult
        StreamRecord StreamSummary StreamTrimOptions StreamTrimResult VersionEntry WaitFor""",
    "flo.worker": "ActionWorker QueueWorker StreamWorker",
    "flo.worker_types": """QueueContext QueueMessageHandler QueueWorkerOptions StreamContext
        StreamRecordHandler StreamWorkerOptions""",
    "flo.workflow_types": """WorkflowCancelOptions WorkflowCreateOptions WorkflowDisableOptions
        WorkflowEnableOptions WorkflowEvent WorkflowGetDefinitionOptions WorkflowHistoryOptions
        WorkflowHistoryResult WorkflowInfo WorkflowListDefinitionsOptions
        WorkflowListDefinitionsResult WorkflowListRunsOptions WorkflowListRunsResult WorkflowRunInfo
        WorkflowSignalOptions WorkflowStartOptions WorkflowStatusOptions WorkflowSyncOptions
        WorkflowSyncResult""",
    "flo.workflows": "WorkflowOperations",
}

if TYPE_CHECKING:
    from flo._readiness import Readiness
    from flo._rpc.health import ClientHealth, NodeHealth
    from flo._rpc.observer import (
        CallFinished,
        CallRetried,
        ClientEvent,
        ClientObserver,
        Connected,
        ConnectFailed,
        Disconnected,
        MessageHandled,
        RecordHandled,
    )
    from flo._version import __version__
    from flo.action_context import ActionContext, ActionHandler, ActionResult, ActionWorkerOptions
    from flo.action_types import (
        ActionDeleteOptions,
        ActionInfo,
        ActionInvokeOptions,
        ActionInvokeResult,
        ActionListOptions,
        ActionListResult,
        ActionListRunsOptions,
        ActionListRunsResult,
        ActionRegisterOptions,
        ActionRunStatus,
        ActionStatusOptions,
        ActionType,
        RunStatus,
        TaskAssignment,
        WorkerAwaitOptions,
        WorkerAwaitResult,
        WorkerCompleteOptions,
        WorkerFailOptions,
        WorkerInfo,
        WorkerListOptions,
        WorkerListResult,
        WorkerRegisterOptions,
        WorkerStatus,
        WorkerTouchOptions,
        WorkerType,
    )
    from flo.actions import ActionOperations, WorkerOperations
    from flo.argument_types import Duration, Payload
    from flo.client import FloClient
    from flo.election import Election, Leader
    from flo.exceptions import (
        BadRequestError,
        BlockTooLongError,
        ConflictError,
        ConnectionFailedError,
        CrossShardError,
        FloError,
        GenericServerError,
        IncompleteResponseError,
        InternalServerError,
        InvalidChecksumError,
        InvalidEndpointError,
        InvalidMagicError,
        KeyTooLargeError,
        LeaseLostError,
        LockLostError,
        LockNotAcquiredError,
        NamespaceTooLargeError,
        NonRetryableError,
        NoSuchTransactionError,
        NotConnectedError,
        NotFoundError,
        OverloadedError,
        PayloadTooLargeError,
        ProtocolError,
        PutManyError,
        RateLimitedError,
        RequestTimeoutError,
        RetryAfterError,
        RunFailedError,
        ServerError,
        StepError,
        TableMismatchError,
        TransactionTooLargeError,
        TxnFinishedError,
        TxnUnsupportedOpError,
        UnauthorizedError,
        UnavailableError,
        UnexpectedEofError,
        UpcastError,
        ValidationError,
        ValueTooLargeError,
        WaitTimeoutError,
        WrongLoopError,
        is_connection_error,
    )
    from flo.export_types import ImportResult
    from flo.functions._sourcing.subscription import Subscription
    from flo.functions.app import App, Function
    from flo.functions.context import Context
    from flo.functions.current import Call, CurrentRun, Middleware, current_run
    from flo.functions.endpoint import FunctionEndpoint
    from flo.functions.entities import EntityOperations
    from flo.functions.entity_types import Appended, EntityInfo, EntitySnapshot
    from flo.functions.event_types import Event
    from flo.functions.job_types import Failure, OutputChunk, Progress
    from flo.functions.outbox import Outbox
    from flo.functions.projection import Projection
    from flo.functions.projection_types import ProjectionInfo
    from flo.functions.projections import ProjectionOperations
    from flo.functions.run import Run
    from flo.functions.run_types import (
        BulkResult,
        Emitted,
        FunctionInfo,
        RunDetails,
        RunEntry,
        RunInfo,
        RunNote,
        RunStep,
    )
    from flo.functions.runs import RunOperations
    from flo.functions.schedule_types import ScheduleInfo
    from flo.functions.schedules import ScheduleOperations
    from flo.functions.secret_types import SecretInfo
    from flo.functions.secrets import SecretOperations
    from flo.functions.subscription_groups import SubscriptionGroupOperations
    from flo.functions.topic_types import Published, SubscriptionGroupInfo, WebhookReply
    from flo.functions.upcasters import Upcasters
    from flo.functions.webhooks import Webhook
    from flo.functions.worker import FunctionWorker
    from flo.key_types import AuditRecord, AuditResult, KeyChange, KeyInfo, KeyListResult, NewKey
    from flo.keys import KeyOperations
    from flo.kv_serializable import SerializableTransaction
    from flo.kv_txn import Transaction
    from flo.lock import Lock
    from flo.namespace_types import (
        NamespaceConfigureOptions,
        NamespaceInfo,
        NamespaceListOptions,
        NamespaceListResult,
        NamespaceUsage,
        NamespaceUsageResult,
    )
    from flo.retry import DEFAULT_RETRY_POLICY, RetryPolicy
    from flo.types import (
        AckOptions,
        Condition,
        DeleteOptions,
        Delivery,
        DequeueOptions,
        DequeueResult,
        DlqListOptions,
        DlqRequeueOptions,
        EnqueueOptions,
        GetJsonResult,
        GetOptions,
        GetResult,
        GroupInfo,
        GroupMember,
        GroupMode,
        GroupSummary,
        HistoryOptions,
        IncrResult,
        KVBeginResult,
        KVChange,
        KVCommitResult,
        KVExistsOptions,
        KVExpireOptions,
        KVIncrOptions,
        KVJsonOptions,
        KVMGetOptions,
        Message,
        MessageSeq,
        MGetEntry,
        NackOptions,
        OpCode,
        PeekOptions,
        PendingEntry,
        PutOptions,
        PutResult,
        QueueConfigureOptions,
        QueueInfo,
        QueueItem,
        QueueListOptions,
        QueueListResult,
        QueueTouchOptions,
        QueueUsage,
        Ran,
        Reason,
        ScanOptions,
        ScanResult,
        StatusCode,
        StorageTier,
        StreamAlterOptions,
        StreamAppendOptions,
        StreamAppendResult,
        StreamClaimResult,
        StreamCreateOptions,
        StreamGroupAckOptions,
        StreamGroupConfigureOptions,
        StreamGroupCreateOptions,
        StreamGroupJoinOptions,
        StreamGroupNackOptions,
        StreamGroupReadOptions,
        StreamGroupTouchOptions,
        StreamID,
        StreamInfo,
        StreamInfoOptions,
        StreamItem,
        StreamListOptions,
        StreamListResult,
        StreamReadOptions,
        StreamReadResult,
        StreamRecord,
        StreamSummary,
        StreamTrimOptions,
        StreamTrimResult,
        VersionEntry,
        WaitFor,
    )
    from flo.worker import ActionWorker, QueueWorker, StreamWorker
    from flo.worker_types import (
        QueueContext,
        QueueMessageHandler,
        QueueWorkerOptions,
        StreamContext,
        StreamRecordHandler,
        StreamWorkerOptions,
    )
    from flo.workflow_types import (
        WorkflowCancelOptions,
        WorkflowCreateOptions,
        WorkflowDisableOptions,
        WorkflowEnableOptions,
        WorkflowEvent,
        WorkflowGetDefinitionOptions,
        WorkflowHistoryOptions,
        WorkflowHistoryResult,
        WorkflowInfo,
        WorkflowListDefinitionsOptions,
        WorkflowListDefinitionsResult,
        WorkflowListRunsOptions,
        WorkflowListRunsResult,
        WorkflowRunInfo,
        WorkflowSignalOptions,
        WorkflowStartOptions,
        WorkflowStatusOptions,
        WorkflowSyncOptions,
        WorkflowSyncResult,
    )
    from flo.workflows import WorkflowOperations
else:
    __getattr__, __dir__ = _lazy_attributes(__name__, _EXPORTS)

__all__ = [
    "DEFAULT_RETRY_POLICY",
    "AckOptions",
    "ActionContext",
    "ActionDeleteOptions",
    "ActionHandler",
    "ActionInfo",
    "ActionInvokeOptions",
    "ActionInvokeResult",
    "ActionListOptions",
    "ActionListResult",
    "ActionListRunsOptions",
    "ActionListRunsResult",
    "ActionOperations",
    "ActionRegisterOptions",
    "ActionResult",
    "ActionRunStatus",
    "ActionStatusOptions",
    "ActionType",
    "ActionWorker",
    "ActionWorkerOptions",
    "App",
    "Appended",
    "AuditRecord",
    "AuditResult",
    "BadRequestError",
    "BlockTooLongError",
    "BulkResult",
    "Call",
    "CallFinished",
    "CallRetried",
    "ClientEvent",
    "ClientHealth",
    "ClientObserver",
    "Condition",
    "ConflictError",
    "ConnectFailed",
    "Connected",
    "ConnectionFailedError",
    "Context",
    "CrossShardError",
    "CurrentRun",
    "DeleteOptions",
    "Delivery",
    "DequeueOptions",
    "DequeueResult",
    "Disconnected",
    "DlqListOptions",
    "DlqRequeueOptions",
    "Duration",
    "Election",
    "Emitted",
    "EnqueueOptions",
    "EntityInfo",
    "EntityOperations",
    "EntitySnapshot",
    "Event",
    "Failure",
    "FloClient",
    "FloError",
    "Function",
    "FunctionEndpoint",
    "FunctionInfo",
    "FunctionWorker",
    "GenericServerError",
    "GetJsonResult",
    "GetOptions",
    "GetResult",
    "GroupInfo",
    "GroupMember",
    "GroupMode",
    "GroupSummary",
    "HistoryOptions",
    "ImportResult",
    "IncompleteResponseError",
    "IncrResult",
    "InternalServerError",
    "InvalidChecksumError",
    "InvalidEndpointError",
    "InvalidMagicError",
    "KVBeginResult",
    "KVChange",
    "KVCommitResult",
    "KVExistsOptions",
    "KVExpireOptions",
    "KVIncrOptions",
    "KVJsonOptions",
    "KVMGetOptions",
    "KeyChange",
    "KeyInfo",
    "KeyListResult",
    "KeyOperations",
    "KeyTooLargeError",
    "Leader",
    "LeaseLostError",
    "Lock",
    "LockLostError",
    "LockNotAcquiredError",
    "MGetEntry",
    "Message",
    "MessageHandled",
    "MessageSeq",
    "Middleware",
    "NackOptions",
    "NamespaceConfigureOptions",
    "NamespaceInfo",
    "NamespaceListOptions",
    "NamespaceListResult",
    "NamespaceTooLargeError",
    "NamespaceUsage",
    "NamespaceUsageResult",
    "NewKey",
    "NoSuchTransactionError",
    "NodeHealth",
    "NonRetryableError",
    "NotConnectedError",
    "NotFoundError",
    "OpCode",
    "Outbox",
    "OutputChunk",
    "OverloadedError",
    "Payload",
    "PayloadTooLargeError",
    "PeekOptions",
    "PendingEntry",
    "Progress",
    "Projection",
    "ProjectionInfo",
    "ProjectionOperations",
    "ProtocolError",
    "Published",
    "PutManyError",
    "PutOptions",
    "PutResult",
    "QueueConfigureOptions",
    "QueueContext",
    "QueueInfo",
    "QueueItem",
    "QueueListOptions",
    "QueueListResult",
    "QueueMessageHandler",
    "QueueTouchOptions",
    "QueueUsage",
    "QueueWorker",
    "QueueWorkerOptions",
    "Ran",
    "RateLimitedError",
    "Readiness",
    "Reason",
    "RecordHandled",
    "RequestTimeoutError",
    "RetryAfterError",
    "RetryPolicy",
    "Run",
    "RunDetails",
    "RunEntry",
    "RunFailedError",
    "RunInfo",
    "RunNote",
    "RunOperations",
    "RunStatus",
    "RunStep",
    "ScanOptions",
    "ScanResult",
    "ScheduleInfo",
    "ScheduleOperations",
    "SecretInfo",
    "SecretOperations",
    "SerializableTransaction",
    "ServerError",
    "StatusCode",
    "StepError",
    "StorageTier",
    "StreamAlterOptions",
    "StreamAppendOptions",
    "StreamAppendResult",
    "StreamClaimResult",
    "StreamContext",
    "StreamCreateOptions",
    "StreamGroupAckOptions",
    "StreamGroupConfigureOptions",
    "StreamGroupCreateOptions",
    "StreamGroupJoinOptions",
    "StreamGroupNackOptions",
    "StreamGroupReadOptions",
    "StreamGroupTouchOptions",
    "StreamID",
    "StreamInfo",
    "StreamInfoOptions",
    "StreamItem",
    "StreamListOptions",
    "StreamListResult",
    "StreamReadOptions",
    "StreamReadResult",
    "StreamRecord",
    "StreamRecordHandler",
    "StreamSummary",
    "StreamTrimOptions",
    "StreamTrimResult",
    "StreamWorker",
    "StreamWorkerOptions",
    "Subscription",
    "SubscriptionGroupInfo",
    "SubscriptionGroupOperations",
    "TableMismatchError",
    "TaskAssignment",
    "Transaction",
    "TransactionTooLargeError",
    "TxnFinishedError",
    "TxnUnsupportedOpError",
    "UnauthorizedError",
    "UnavailableError",
    "UnexpectedEofError",
    "UpcastError",
    "Upcasters",
    "ValidationError",
    "ValueTooLargeError",
    "VersionEntry",
    "WaitFor",
    "WaitTimeoutError",
    "Webhook",
    "WebhookReply",
    "WorkerAwaitOptions",
    "WorkerAwaitResult",
    "WorkerCompleteOptions",
    "WorkerFailOptions",
    "WorkerInfo",
    "WorkerListOptions",
    "WorkerListResult",
    "WorkerOperations",
    "WorkerRegisterOptions",
    "WorkerStatus",
    "WorkerTouchOptions",
    "WorkerType",
    "WorkflowCancelOptions",
    "WorkflowCreateOptions",
    "WorkflowDisableOptions",
    "WorkflowEnableOptions",
    "WorkflowEvent",
    "WorkflowGetDefinitionOptions",
    "WorkflowHistoryOptions",
    "WorkflowHistoryResult",
    "WorkflowInfo",
    "WorkflowListDefinitionsOptions",
    "WorkflowListDefinitionsResult",
    "WorkflowListRunsOptions",
    "WorkflowListRunsResult",
    "WorkflowOperations",
    "WorkflowRunInfo",
    "WorkflowSignalOptions",
    "WorkflowStartOptions",
    "WorkflowStatusOptions",
    "WorkflowSyncOptions",
    "WorkflowSyncResult",
    "WrongLoopError",
    "__version__",
    "current_run",
    "is_connection_error",
]
