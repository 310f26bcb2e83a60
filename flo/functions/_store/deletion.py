"""Removes what belongs to a function that is deleted: trigger, schedule, endpoint and copies."""

from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any, NoReturn

from flo.exceptions import ConflictError, NotFoundError
from flo.functions._store.endpoints import set_endpoint
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import set_schedule
from flo.wire.messages.core import Body
from flo.wire.messages.labels import json_object
from flo.wire.messages.run import FunctionDefine, FunctionList, FunctionPage
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import FunctionDefineMode
from flo.wire.status import Reason, Refusal

_ERRORS = {Reason.CAS_MISMATCH: ConflictError, Reason.NOT_FOUND: NotFoundError}
"""The refusals that `withdraw` expects."""


async def withdraw(gateway: Gateway, function: bytes) -> None:
    """Comes before the deletion, since the definition says what there is; may be repeated.
    A plain action costs one read, in its own partition."""
    home = gateway.home(function)
    page: FunctionPage = await gateway.ask(
        FunctionList(gateway.namespace, home, function, limit=1), home
    )
    found = [each for each in page.functions if each.name == function and not each.rules.engine]
    about = (json_object(found[0].about) if found else None) or {}
    is_of_sdk = "ironflow" in about
    if is_of_sdk or about.get("on"):
        await gateway.events.announce({function.decode(errors="replace"): None})
    if is_of_sdk or about.get("every"):
        await set_schedule(gateway, function, None)
    if is_of_sdk or about.get("endpoint"):
        await set_endpoint(gateway, function, None)
    if about.get("spread"):
        for partition in range(gateway.partition_count):
            if partition != partition_of_slot(home, gateway.partition_count):
                delete = FunctionDefine(
                    gateway.namespace, partition, function, FunctionDefineMode.DELETE.value
                )
                with suppress(NotFoundError):
                    await gateway.write(delete, partition)


class FunctionCleanup:
    """`withdraw` for a node, which has no client: it sends the requests itself."""

    def __init__(
        self, namespace: bytes, function: bytes, partition_count: int, now_ms: Callable[[], int]
    ) -> None:
        gateway = _OfflineGateway(namespace, partition_count, now_ms)
        self._work: Coroutine[Body, object, None] = withdraw(gateway, function)

    def next_request(self, answer: object = None) -> Body | Refusal | None:
        """Takes the response to the previous one. A refusal ends the work, and None completes
        it."""
        try:
            if not isinstance(answer, Refusal):
                return self._work.send(answer)
            if answer.reason in _ERRORS:
                return self._work.throw(_ERRORS[answer.reason](answer.message))
        except StopIteration:
            return None
        except (ConflictError, NotFoundError):
            assert isinstance(answer, Refusal), (
                "the error must have been caused by an error response"
            )
        self._work.close()
        return answer


class _DeletionRequest:
    def __init__(self, body: Body) -> None:
        self._body = body

    def __await__(self) -> Generator[Body, Any, Any]:
        return (yield self._body)


def _no_caller() -> NoReturn:
    raise AssertionError("this gateway only builds requests, and has no connection to send them")


class _OfflineGateway(Gateway):
    def __init__(self, namespace: bytes, partition_count: int, now_ms: Callable[[], int]) -> None:
        super().__init__(_no_caller, namespace)
        self._partition_count = partition_count
        self._now_ms = now_ms

    @property
    def partition_count(self) -> int:
        return self._partition_count

    def now_ms(self) -> int:
        return self._now_ms()

    def ask(self, body: Body, slot: int, wait_ms: int = 0) -> _DeletionRequest:
        return _DeletionRequest(body)

    def write(self, body: Body, slot: int) -> _DeletionRequest:
        return _DeletionRequest(body)
