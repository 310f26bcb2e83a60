"""The ASGI application: checks a request and its key, and finds its handler and environment."""

import asyncio
import logging
import re
from collections.abc import Callable, Container, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from time import perf_counter
from typing import Any, cast

from cluster.engine.auth import AccessDenial, Authenticator
from cluster.engine.ironflow import errors
from cluster.engine.ironflow.calls import (
    ApiContext,
    ApiError,
    BidiStream,
    Call,
    Part,
    RestRoute,
    Route,
    UnaryRpc,
    WatchRoute,
    WebSocketRoute,
)
from cluster.engine.ironflow.catalog import WEBSOCKET, call_of
from cluster.engine.ironflow.http.auth import CallAuthorization, audited
from cluster.engine.ironflow.http.bodies import (
    BodyMemoryBudget,
    ClientDisconnectedError,
    Receive,
    RequestBody,
)
from cluster.engine.ironflow.http.exchange import Headers, HttpExchange, Send
from cluster.engine.ironflow.http.probes import CallCounters
from cluster.engine.ironflow.http.routing import Router, query_of
from cluster.engine.ironflow.large_replies import LARGE_REPLIES_MAX, LargeReplyPermit
from flo.functions._store.gateway import Gateway
from flo.web._guard import OriginGuard

CALLS_MAX = 2_048
"""At once, with polls, streams and watches."""
ON_START = "flo.on_start"
"""In the state of a scope: a function that is told the task of each call. The server cancels that
task when the client leaves, so no call needs a second one that listens."""

_ALWAYS = [
    (b"cache-control", b"no-store"),
    (b"x-content-type-options", b"nosniff"),
    (b"cross-origin-resource-policy", b"same-origin"),
]
_EXPOSED = (b"access-control-expose-headers", b"ETag, Ironflow-Poll-Wait, Retry-After")
_PREFLIGHT = [
    (b"access-control-allow-methods", b"GET, HEAD, POST, PUT, PATCH, DELETE"),
    (b"access-control-max-age", b"600"),
]
_NO_MAJORITY = AccessDenial(
    "unavailable", "this node cannot reach a majority of the cluster: try another node"
)
_HEADER_NAMES = re.compile(r"[\w, -]+", re.ASCII)

_logger = logging.getLogger("flo.engine")


class Api:
    """Implements `ApiContext`. `origins` and `hosts` are those of `OriginGuard`."""

    def __init__(
        self,
        routes: Sequence[Route],
        gateway_of: Callable[[bytes], Gateway],
        authenticator: Authenticator,
        origins: Sequence[str] = (),
        hosts: Iterable[str] = (),
        *,
        folder: Path | None = None,
        budget: BodyMemoryBudget | None = None,
    ) -> None:
        self.folder = folder
        self._router = Router([audited(each, call_of(each)) for each in routes])
        self._gateway_of = gateway_of
        self.authenticator = authenticator
        self._admissions: set[CallAuthorization] = set()
        self._guard = OriginGuard(origins, hosts)
        self._common: Headers = [*_ALWAYS, (b"vary", b"Origin")] if origins else _ALWAYS
        self._parts: dict[object, object] = {}
        self._budget = budget or BodyMemoryBudget()
        self._permits = asyncio.Semaphore(LARGE_REPLIES_MAX)
        self._counts = self.part(CallCounters)
        self.tasks: set[asyncio.Task[None]] = set()
        """Those of `spawn`; the server ends them."""
        self.finishing: set[asyncio.Task[None]] = set()
        """Those of them that it waits for first."""

    @property
    def is_closed(self) -> bool:
        return self.authenticator.is_closed

    def gateway_of(self, namespace: bytes) -> Gateway:
        return self._gateway_of(namespace)

    def review(self) -> None:
        """Checks the permissions of the calls in progress again. Call it now and then."""
        for admission in self._admissions:
            admission.review()

    def evict(self, clients: Container[tuple[object, ...]]) -> None:
        """Ends the calls from these addresses, except probes, since the node has no majority."""
        for admission in self._admissions:
            if admission.client in clients:
                admission.end(_NO_MAJORITY)

    def part(self, make: Callable[[ApiContext], Part]) -> Part:
        if make not in self._parts:
            self._parts[make] = make(self)
        return cast(Part, self._parts[make])

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._start(work)

    def finish(self, work: Coroutine[Any, Any, None]) -> None:
        self.finishing.add(self._start(work))

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work, name="flo ironflow")
        self.tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    async def __call__(self, scope: Mapping[str, Any], receive: Receive, send: Send) -> None:
        began, counts = perf_counter(), self._counts
        exchange = HttpExchange(scope, receive, send, RequestBody(self._budget))
        permit = LargeReplyPermit(self._permits)
        on_start = scope.get("state", {}).get(ON_START)
        admission = CallAuthorization(self.authenticator, scope)
        self._admissions.add(admission)
        counts.under_way += 1
        try:
            if on_start is not None:
                on_start(asyncio.current_task())
            await self._serve(scope, exchange, admission)
        except (asyncio.CancelledError, ClientDisconnectedError):
            # Mostly the client has left. The task ends here, and the server would log an error.
            if admission.ending is not None:
                with suppress(asyncio.CancelledError, ClientDisconnectedError, OSError):
                    await exchange.interrupt(admission.ending)
        except Exception as error:
            refusal = errors.refusal_of(error, exchange.name)
            with suppress(asyncio.CancelledError, OSError):
                await exchange.refuse(refusal)
        finally:
            admission.leave()
            self._admissions.discard(admission)
            exchange.body.release()
            permit.release()
            counts.under_way -= 1
            counts.note(exchange.name, exchange.status, perf_counter() - began)

    async def _serve(
        self, scope: Mapping[str, Any], exchange: HttpExchange, admission: CallAuthorization
    ) -> None:
        headers, verb = exchange.headers, scope.get("method", WEBSOCKET)
        self._admit(exchange)
        if verb == "OPTIONS":
            await exchange.answer(204, _preflight(headers))
            return
        path = scope["raw_path"].decode("latin-1")
        target, parts = self._router.find("GET" if verb == "HEAD" else verb, path)
        exchange.name, route = target.name, target.route
        query = query_of(scope["query_string"]) if scope["query_string"] else {}
        try:
            namespace = admission.check(target, headers, query)
            if route is None:
                raise target.unimplemented()
        except ApiError as error:
            await exchange.refuse_method(error)
            return
        call = Call(
            self, self._gateway_of(namespace), headers, parts, query, b"", admission.caller_context
        )
        if isinstance(route, WatchRoute):
            await exchange.watch(route, call)
        elif isinstance(route, WebSocketRoute):
            await exchange.socket(route, call)
        elif isinstance(route, BidiStream):
            await exchange.duplex(route, call)
        elif isinstance(route, RestRoute):
            await exchange.rest(route, call)
        elif isinstance(route, UnaryRpc):
            await exchange.unary(route, call, await exchange.read())
        else:
            await exchange.stream(route, call, await exchange.read())

    def _admit(self, exchange: HttpExchange) -> None:
        host, origin = _raw(exchange.headers.get("host")), _raw(exchange.headers.get("origin"))
        exchange.common = self._common
        if origin is not None and self._guard.is_listed(origin):
            exchange.common = [*self._common, (b"access-control-allow-origin", origin), _EXPOSED]
        objection = self._guard.objection(host, origin, any_host=self.authenticator.is_closed)
        if objection is not None:
            raise ApiError("permission_denied", objection)
        if self._counts.under_way > CALLS_MAX:
            message = (
                f"the limit of {CALLS_MAX} concurrent calls is reached: try again later or at "
                "another node"
            )
            raise ApiError("unavailable", message)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self.tasks.discard(task)
        self.finishing.discard(task)
        if not task.cancelled() and (error := task.exception()):
            _logger.error("a background task of the Ironflow API failed", exc_info=error)


def _raw(header: str | None) -> bytes | None:
    return None if header is None else header.encode("latin-1")


def _preflight(headers: Mapping[str, str]) -> Headers:
    asked = headers.get("access-control-request-headers", "")
    if _HEADER_NAMES.fullmatch(asked):
        return [*_PREFLIGHT, (b"access-control-allow-headers", asked.encode())]
    return [*_PREFLIGHT]
