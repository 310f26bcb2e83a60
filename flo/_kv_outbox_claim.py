"""Tells the leader that an object holds an outbox of an open transaction, so that it refuses a
commit without it. Outbox writes are not awaited, so the claim is sent in the background."""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import Future, wait
from secrets import randbits
from threading import get_ident

from flo._rpc.caller import RpcCaller, timeout_s
from flo._rpc.loop_guard import may_block
from flo._util import uwsgi
from flo.exceptions import FloError, NoSuchTransactionError, ServerError
from flo.wire.messages.run import TxnClaimOutbox
from flo.wire.status import Ran, Reason

_logger = logging.getLogger("flo")
_pending: dict[Future[None], int] = {}
"""The unanswered claims of all clients in this process, with their transactions."""


class OutboxClaim:
    """Any thread may create it. One without an event loop waits for the response."""

    def __init__(
        self, caller: Callable[[], RpcCaller], namespace: bytes, partition: int, txn: int
    ) -> None:
        self._caller = caller
        self._partition = partition
        self._request = TxnClaimOutbox(namespace, txn, randbits(64))
        self._is_confirmed = False
        try:
            opened = caller()
        except FloError as error:
            self._warn(error)
            return
        sent = asyncio.run_coroutine_threadsafe(self.confirm(), opened.home.loop)
        _pending[sent] = txn
        sent.add_done_callback(self._note_end)
        is_served = opened.home.loop.is_running() and not uwsgi.is_master()
        if is_served and may_block() and get_ident() != opened.home.thread:
            wait([sent], timeout_s(opened.timeout_ms))

    async def confirm(self) -> None:
        """Sends the claim, unless the leader has it. Returns also if the leader is too old."""
        try:
            if not self._is_confirmed:
                await self._caller().call(self._request, partition=self._partition)
                self._is_confirmed = True
        except NoSuchTransactionError as error:
            raise NoSuchTransactionError(
                f"transaction {self._request.txn} has ended without this outbox. It was lost, or "
                "ended through its id: read its keys to find out whether it was committed",
                reason=error.reason,
                ran=Ran.NO,
                outcome="unknown",
            ) from None
        except ServerError as error:
            if error.reason is not Reason.UNKNOWN_OP:
                raise

    def _note_end(self, sent: Future[None]) -> None:
        del _pending[sent]
        if sent.cancelled():
            self._warn("the client has ended")
        elif not self._is_confirmed:
            self._warn(sent.exception() or "a node is older than 0.19.0")

    def _warn(self, cause: object) -> None:
        text = "A commit of transaction %d through its id lacks the outbox, so commit it here: %s"
        _logger.warning(text, self._request.txn, cause)


async def await_claims(caller: RpcCaller, txn: int) -> None:
    """Keeps the end of a transaction from overtaking a claim of this process."""
    if sent := [asyncio.wrap_future(each) for each, of in _pending.copy().items() if of == txn]:
        ended = asyncio.gather(*sent, return_exceptions=True)
        await asyncio.wait([ended], timeout=timeout_s(caller.timeout_ms))
