"""One HTTP connection. It answers one request after the other, within the gateway's limits."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

from cluster.errors import cannot_load
from cluster.protocols.connection import ConnectionInfo, address_of, enter, text_of
from cluster.protocols.http.caller import HttpCaller
from cluster.protocols.http.exchange import Exchange
from cluster.protocols.http.heads import CONTINUE, problem
from cluster.protocols.http.reader import RequestError, RequestParser
from cluster.protocols.request_scheduler import READ_BYTES

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from cluster.protocols.gateway import Gateway
    from cluster.protocols.http.reader import Request

logger = logging.getLogger("flo.gateway")

HEAD_S = 10.0
IDLE_S = 75.0
_NEVER: Final = float("inf")
_REQUEST_S: Final = 0.0001
"""About what the application needs for a request, later in this pass of the event loop."""
_UNCOUNTED_BYTES: Final = 16 << 10
"""Each connection may leave this much unread; more counts towards `answers_bytes_max`."""
_PROGRESS_BYTES: Final = 64 << 10
"""A client that reads less than this within the stall time is disconnected."""


class ServerContext(Protocol):
    """The part of `HttpServer` that a connection uses."""

    @property
    def app(self) -> Callable[..., Awaitable[None]] | None:
        """None until it is loaded."""
        ...

    async def load(self) -> Callable[..., Awaitable[None]] | None: ...

    def date_line(self) -> bytes: ...

    def check_head(self, connection: HttpConnection, request: Request) -> None:
        """Refuses a request whose body is still to come, or calls `ask_for_body`."""
        ...

    def upgrade(self, connection: HttpConnection, request: Request) -> None: ...

    def forget(self, connection: HttpConnection) -> None: ...


class HttpConnection(asyncio.BufferedProtocol):
    """Implements `Connection`, `RequestSource` and `ResponseWriter`."""

    def __init__(self, gateway: Gateway, site: ServerContext, transport: asyncio.Transport) -> None:
        self._gateway = gateway
        self._site = site
        self.transport = transport
        limits = gateway.limits
        self.reader = RequestParser(max(limits.value_bytes_max, limits.batch_bytes_max))
        self._client: Any = (transport.get_extra_info("peername") or ("", 0))[:2]
        self._server: Any = (transport.get_extra_info("sockname") or ("", 0))[:2]
        self.visitor = HttpCaller(enter(gateway.router.admission.gate, transport, self._withdrawn))
        self._agent: bytes | None = None
        self._exchange: Exchange | None = None
        self.task: asyncio.Task[None] | None = None
        self._running_bytes = 0
        """The body of the running request, which counts until it is answered."""
        self._deadline = _NEVER
        self._is_in_head = False
        self._waits = False
        """True while this connection is queued in `RequestScheduler`."""
        self._is_starved = False
        self._read_paused = False
        self._has_ended = False
        """The client sends nothing more."""
        self._closing = False
        self._drained: asyncio.Future[None] | None = None
        """Set while the client does not read its responses."""
        self._unsent_bytes = 0
        """As counted in the gateway's budget."""
        self._stalls_at = _NEVER
        transport.set_write_buffer_limits(_UNCOUNTED_BYTES)

    # --- asyncio ---

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._gateway.read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        if not self._closing:
            self.received(bytes(self._gateway.read_buffer[:nbytes]))

    def received(self, data: bytes) -> None:
        self.reader.add(data)
        self._go_on()

    def eof_received(self) -> bool:
        """What the client has asked is still answered: it may only have stopped writing."""
        self._has_ended = True
        if self._exchange is not None:
            self._exchange.leave()
            return True
        return not self._closing and self.reader.unread_bytes > 0

    def connection_lost(self, exc: Exception | None) -> None:
        self._closing = True
        self.reader.close()
        self._count(0)
        self._gateway.scheduler.forget(self)
        self._gateway.dismiss(self, None)
        self.visitor.caller.leave()
        if self.task is None:
            self._site.forget(self)
        else:
            self.task.cancel()
            self.task.add_done_callback(self._cancelled)

    def _cancelled(self, task: asyncio.Task[None]) -> None:
        # Until it is retrieved, the error's traceback keeps the response in a reference cycle.
        with suppress(asyncio.CancelledError):
            task.result()
        self._exchange = self.task = None
        self._site.forget(self)

    def _withdrawn(self) -> None:
        exchange, task = self._exchange, self.task
        if exchange is not None and task is not None and self.visitor.needs_key:
            exchange.withdraw()
            task.cancel()
            task.add_done_callback(lambda _: self._release())
            self._linger()

    def pause_writing(self) -> None:
        self._drained = self._gateway.loop.create_future()
        self._watch_stall()

    def resume_writing(self) -> None:
        drained, self._drained = self._drained, None
        if drained is not None and not drained.done():
            drained.set_result(None)
        self._stalls_at = _NEVER
        self._count(0)
        self._gateway.loop.call_soon(self._go_on)

    # --- requests ---

    @property
    def _can_run(self) -> bool:
        is_free = self._exchange is None and self._drained is None and not self._closing
        return is_free and self.reader.unread_bytes > 0

    def _go_on(self) -> None:
        """Reads the next request now, or queues for a turn."""
        if not self._waits and self._can_run:
            if self._gateway.scheduler.begin():
                self._read_request()
            else:
                self._waits = True
                self._gateway.scheduler.wait(self)
        self._settle()

    def run_more(self) -> bool:
        self._waits = False
        if self._can_run:
            self._read_request()
        self._settle()
        return False

    def read_on(self) -> None:
        self._is_starved = False
        self._expect_body()
        self._settle()

    def end_unfinished(self) -> None:
        self._cut_off("sent a request too slowly while other clients had to wait for it")

    def _read_request(self) -> None:
        reader = self.reader
        had_head = reader.has_head
        try:
            request = reader.next_request()
        except RequestError as error:
            logger.info("client %s: %s", address_of(self.transport), error.detail)
            self.refuse(problem(error.status, error.code, error.detail))
            return
        if request is not None:
            self._begin(request)
        elif reader.has_head:
            self._expect_body()
            if not had_head:
                self._site.check_head(self, reader.request)
        elif reader.head_bytes and not self._is_in_head:
            self.expect_head()

    def expect_head(self, waited_s: float = 0.0) -> None:
        self._is_in_head = True
        self._deadline = self._gateway.loop.time() + HEAD_S - waited_s

    def ask_for_body(self) -> None:
        if self.reader.request.expects_continue and self.reader.request.version == "1.1":
            self.write(CONTINUE)

    def scope_of(self, exchange: Exchange) -> dict[str, Any]:
        return exchange.scope(self._client, self._server, self.visitor)

    def _expect_body(self) -> None:
        if self.reader.has_head and not self._closing:
            self._deadline = self._gateway.loop.time() + self._gateway.limits.connection_stall_s

    def _begin(self, request: Request) -> None:
        if self._agent is None:
            self._agent = request.header(b"user-agent")
        self._deadline, self._is_in_head = _NEVER, False
        self._running_bytes, self.visitor.needs_key = len(request.body), False
        self._exchange = exchange = Exchange(request, self)
        if self._has_ended:
            exchange.leave()
        self._gateway.scheduler.charge(_REQUEST_S)
        self.task = self._gateway.loop.create_task(self._serve(request, exchange))

    async def _serve(self, request: Request, exchange: Exchange) -> None:
        has_failed = False
        try:
            app = self._site.app or await self._site.load()
            if app is None:
                self._release()
                self.refuse(problem(500, "internal", cannot_load("the HTTP API")))
                return
            if request.is_websocket:
                self._release()
                self._site.upgrade(self, request)
                return
            self.visitor.begin()
            await app(self.scope_of(exchange), exchange.receive, exchange.send)
        except Exception:
            # Without the query, which may hold a secret.
            logger.exception("%s %a failed", request.method, request.target.partition(b"?")[0][:99])
            has_failed = True
        exchange.finish(has_failed=has_failed)
        self._release()
        if self._closing:
            self.transport.close()
        elif not exchange.keeps_alive:
            self._linger()
        else:
            self._deadline = self._gateway.loop.time() + IDLE_S
            self._go_on()

    def _release(self) -> None:
        self._exchange = self.task = None
        self._running_bytes, self._is_starved = 0, False
        self._gateway.scheduler.forget(self)

    def _settle(self) -> None:
        """Reports the size of pending requests, then stops or resumes reading, or closes."""
        if self._closing:
            return
        reader = self.reader
        if self._has_ended:
            if self._exchange is None and not reader.unread_bytes:
                self._closing = True
                self.transport.close()
            return
        if not self._gateway.scheduler.hold(self, reader.buffered_bytes + self._running_bytes):
            self._is_starved = True
        # While a request runs, reading shows whether its client hangs up.
        most = 1 if self._exchange is None else READ_BYTES
        self.set_reading(reader.unread_bytes < most and not (self._is_starved and reader.has_head))

    def set_reading(self, reads: bool) -> None:
        if reads == self._read_paused and not self.transport.is_closing():
            self._read_paused = not reads
            if reads:
                self.transport.resume_reading()
            else:
                self.transport.pause_reading()

    # --- answers ---

    def write(self, data: bytes) -> None:
        if data and not self.transport.is_closing():
            self.transport.write(data)
            if self._drained is not None:
                self._count(self.transport.get_write_buffer_size())

    def has_capacity(self, nbytes: int) -> bool:
        return nbytes <= _UNCOUNTED_BYTES or self._gateway.has_capacity(nbytes)

    def drained(self) -> asyncio.Future[None] | None:
        # Shielded: the application may cancel its wait, and continue writing.
        return None if self._drained is None else asyncio.shield(self._drained)

    def date_line(self) -> bytes:
        return self._site.date_line()

    def _count(self, unsent_bytes: int) -> None:
        self._gateway.unread.take(unsent_bytes - self._unsent_bytes)
        self._unsent_bytes = unsent_bytes

    def _watch_stall(self) -> None:
        self._count(self.transport.get_write_buffer_size())
        self._stalls_at = self._gateway.loop.time() + self._gateway.limits.connection_stall_s

    # --- the end ---

    def look(self, now: float) -> None:
        """Ends a client that is too slow, or idle."""
        if now >= self._stalls_at:
            if self._unsent_bytes - self.transport.get_write_buffer_size() >= _PROGRESS_BYTES:
                self._watch_stall()
            else:
                self._cut_off("stopped reading responses for too long")
        elif now < self._deadline or self._read_paused or self._drained is not None:
            return
        elif self._closing:
            if not self.transport.get_write_buffer_size():
                self.abort()
            elif self._stalls_at == _NEVER:
                self._watch_stall()
        elif self.reader.has_head:
            detail = (
                "no data of the request body arrived for "
                f"{self._gateway.limits.connection_stall_s:g} s"
            )
            self.refuse(problem(408, "too_slow", detail))
        elif self._is_in_head:
            self.refuse(
                problem(
                    408, "too_slow", f"the request headers were not complete within {HEAD_S:g} s"
                )
            )
        else:
            self.close()

    def refuse(self, answer: bytes) -> None:
        """Answers, and closes."""
        self.write(answer)
        self._linger()

    def _linger(self) -> None:
        """If the node closed while the client still sends, the kernel would reset the connection
        and discard the response. So the node drops input for a moment, until the client stops."""
        self._closing = True
        is_sending = self.reader.head_bytes > 0
        self.reader.close()
        self._gateway.scheduler.forget(self)
        self._deadline = self._gateway.loop.time() + self._gateway.limits.connection_close_s
        self.set_reading(True)
        if self._has_ended or self.transport.is_closing():
            self.transport.close()
        elif self.transport.can_write_eof():
            self.transport.write_eof()
        elif not is_sending:
            self.transport.close()  # TLS cannot end one direction alone.

    def close(self) -> None:
        self._closing = True
        if self._exchange is None:
            self.transport.close()
        else:
            self._exchange.keeps_alive = False
            self._exchange.leave()

    def evict(self, is_lost: Callable[[int], bool]) -> None:
        """A running request still gets its response, so nothing fails that the node can answer."""
        if self._exchange is not None and not self._closing:
            self.close()

    def abort(self) -> None:
        self.transport.abort()

    def hand_on(self, successor: asyncio.BaseProtocol) -> bytes:
        """Gives the transport away; returns the bytes behind the last request."""
        self.set_reading(True)
        self._closing = True
        self.transport.set_write_buffer_limits()
        self.transport.set_protocol(successor)
        self.visitor.caller.leave()
        self._site.forget(self)
        unread = self.reader.take_unread()
        self.reader.close()
        return unread

    @property
    def can_hand_on(self) -> bool:
        return not (self._closing or self._has_ended or self.transport.is_closing())

    def seen(self) -> ConnectionInfo:
        exchange = self._exchange
        return ConnectionInfo(
            "http",
            text_of(self._agent or b""),
            None,
            address_of(self.transport),
            int(exchange is not None),
            int(exchange is not None and exchange.is_waiting),
            self.transport.get_write_buffer_size(),
            self.visitor.caller.key_name,
        )

    def _cut_off(self, why: str) -> None:
        logger.warning("client %s disconnected: it %s", address_of(self.transport), why)
        self.abort()
