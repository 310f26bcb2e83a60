"""Runs code that needs a gateway on a node, which has no client and sends the requests itself."""

from collections.abc import Callable, Coroutine, Generator
from typing import Any, NoReturn

from flo.exceptions import ConflictError, NotFoundError
from flo.functions._store.gateway import Gateway
from flo.wire.messages.core import Body
from flo.wire.status import Reason, Refusal

_ERRORS = {Reason.CAS_MISMATCH: ConflictError, Reason.NOT_FOUND: NotFoundError}
"""The refusals that the code may catch."""


class RelayedWork:
    def __init__(
        self,
        work: Callable[[Gateway], Coroutine[Any, Any, object]],
        namespace: bytes,
        partition_count: int,
        now_ms: Callable[[], int],
    ) -> None:
        self._work: Coroutine[Body, object, object] = work(
            _OfflineGateway(namespace, partition_count, now_ms)
        )
        self.result: object = None

    def next_request(self, answer: object = None) -> Body | Refusal | None:
        """Takes the response to the previous one. A refusal ends the work, and None completes
        it."""
        try:
            if not isinstance(answer, Refusal):
                return self._work.send(answer)
            if answer.reason in _ERRORS:
                return self._work.throw(_ERRORS[answer.reason](answer.message))
        except StopIteration as end:
            self.result = end.value
            return None
        except (ConflictError, NotFoundError):
            assert isinstance(answer, Refusal), (
                "the error must have been caused by an error response"
            )
        self._work.close()
        return answer


class _RelayedRequest:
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

    def ask(self, body: Body, slot: int, wait_ms: int = 0) -> _RelayedRequest:
        return _RelayedRequest(body)

    def write(self, body: Body, slot: int) -> _RelayedRequest:
        return _RelayedRequest(body)
