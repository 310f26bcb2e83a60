"""The way of a request: guard, route, key, right, limits, parameters, handler, answer."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import aclosing
from functools import cache
from typing import Any, TypeAlias, TypeVar, cast
from urllib.parse import quote

from flo._util.asgi import Message, Receive, Send
from flo.client import FloClient
from flo.exceptions import FloError
from flo.web import _json
from flo.web._answers import (
    EVENTS,
    JSON_HEADERS,
    NO_STORE,
    BufferedHttpResponse,
    Document,
    Headers,
    ProblemError,
    SseResponse,
    encoded,
    malformed,
    problem_of,
    shown,
)
from flo.web._context import AppContext
from flo.web._guard import OriginGuard
from flo.web._inputs import REQUIRED, JsonObjectInput, query_of
from flo.web._load import InFlightLimiter
from flo.web._node import HostNode, HttpCaller
from flo.web._openapi import document_of
from flo.web._route import NO_KEY, Request, Route
from flo.web._routing import Router, path_of
from flo.web._table import FILES, TABLE
from flo.wire.messages.redis import DATABASES

Application: TypeAlias = Callable[[Message, Receive, Send], Awaitable[None]]

_T = TypeVar("_T")
_logger = logging.getLogger("flo.web")

_ALWAYS = (
    (b"x-content-type-options", b"nosniff"),
    (b"cross-origin-resource-policy", b"same-origin"),
)
_EXPOSED = (b"access-control-expose-headers", b"ETag, Flo-Counter, Flo-Expires-Ms, Retry-After")
_EVENT_HEADERS = ((b"content-type", EVENTS.encode()), NO_STORE, (b"x-accel-buffering", b"no"))
_CONDITIONS = ((b"if-match", "If-Match"), (b"if-none-match", "If-None-Match"))
_HEADER_NAME_BYTES = b"abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~, "


def create_app(
    client: FloClient,
    *,
    node: HostNode | None = None,
    origins: Iterable[str] = (),
    hosts: Iterable[str] = (),
    body_bytes_max: int = 1 << 20,
    requests_max: int = 1024,
    address_requests_max: int = 256,
) -> Application:
    """Returns Flo's HTTP API and console as an ASGI application.

    Args:
        client: The client that serves the requests. If it is not open, it is opened, and closed at
            shutdown. Anyone who can reach the application has the permissions of its key.
        node: The node that hosts the application. Without one, routes about it respond with 501.
        origins: Sites whose pages may send requests, such as "https://shop.example".
        hosts: Accepted host names, besides IP addresses and localhost.
        body_bytes_max: Maximum request body in bytes (default 1 MiB). Larger ones get 413.
        requests_max: Maximum concurrent requests (default 1,024), not counting long polls and event
            streams. Further ones get 503.
        address_requests_max: The same limit per client address (default 256). Further ones get 429.

    Raises:
        ValueError: An origin or host is malformed, or a limit is below 1.
    """
    if min(body_bytes_max, requests_max, address_requests_max) < 1:
        raise ValueError("body_bytes_max, requests_max and address_requests_max must be at least 1")
    site = AppContext(client, node, _description, body_bytes_max)
    load = InFlightLimiter(requests_max, address_requests_max)
    return App(site, tuple(origins), hosts, load)


@cache
def _description() -> bytes:
    return encoded(document_of(TABLE))


class _ClientDisconnectedError(Exception):
    """The client has hung up."""


class App:
    def __init__(
        self,
        site: AppContext,
        origins: tuple[str, ...],
        hosts: Iterable[str],
        load: InFlightLimiter,
    ) -> None:
        self._site = site
        self._guard = OriginGuard(origins, hosts)
        self._load = load
        self._find = Router([*TABLE, *FILES]).find
        self._common: Headers = (*_ALWAYS, (b"vary", b"Origin")) if origins else _ALWAYS

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._serve_other(scope, receive, send)
            return
        headers: dict[bytes, bytes] = dict(scope["headers"])
        if len(headers) != len(scope["headers"]):
            headers = _joined(scope["headers"])
        common = self._shared_with(headers[b"origin"]) if b"origin" in headers else self._common
        try:
            answer = await self._answer(scope, headers, receive)
        except ProblemError as problem:
            answer = problem.answer()
        except _ClientDisconnectedError:
            return
        except Exception:
            _logger.exception("unexpected error while handling an HTTP request")
            detail = "internal error: see the server's log for details"
            answer = ProblemError(500, "internal", detail, ran="unknown").answer()
        if isinstance(answer, SseResponse):
            await _send_events(answer, common, scope["method"], receive, send)
            return
        if not isinstance(answer, BufferedHttpResponse):
            answer = BufferedHttpResponse(200, JSON_HEADERS, encoded(answer))
        status, body = answer.status, answer.body
        head = [*answer.headers, *common]
        if status != 304 and status != 204:
            head.append((b"content-length", b"%d" % len(body)))
        await send({"type": "http.response.start", "status": status, "headers": head})
        await send({"type": "http.response.body", "body": body})

    def refusal(self, scope: Message) -> BufferedHttpResponse | None:
        """The response to a request that its head alone rules out; for a server that would read the
        whole body before it calls the application."""
        headers = _joined(scope["headers"])
        try:
            self._admit(scope, headers)
        except ProblemError as problem:
            answer = problem.answer()
            answer.headers = [*answer.headers, *self._shared_with(headers.get(b"origin", b""))]
            return answer
        return None

    def _shared_with(self, origin: bytes) -> Headers:
        if not self._guard.is_listed(origin):
            return self._common
        return (*self._common, (b"access-control-allow-origin", origin), _EXPOSED)

    def _admit(
        self, scope: Message, headers: dict[bytes, bytes]
    ) -> tuple[Route, Request] | BufferedHttpResponse:
        """All checks that need no body. Raises ProblemError."""
        visitor: HttpCaller | None = scope.get("flo.visitor")
        any_host = visitor is not None and visitor.is_key_required
        host, origin = headers.get(b"host"), headers.get(b"origin")
        if (objection := self._guard.objection(host, origin, any_host=any_host)) is not None:
            raise ProblemError(403, "forbidden", objection)
        path = path_of(cast("dict[str, Any]", scope))
        methods, names = self._find(path)
        route = methods.get(scope["method"])
        if route is None:
            return _without_route(scope, path, methods, headers)
        request = Request()
        request.site, request.headers, request.body = self._site, headers, b""
        request.is_head = scope["method"] == "HEAD"
        request.port = (scope.get("server") or ("", 0))[1] or 0
        request.visitor = visitor
        checker = None if route.needs == NO_KEY else visitor
        if checker is not None and (denial := checker.refuse_key(headers.get(b"authorization"))):
            raise ProblemError(*denial)
        _read_url(request, route, names, scope["query_string"])
        if checker is not None:
            namespace = _namespace_of(route, request)
            if denial := checker.refuse_right(route.needs, namespace, "this request"):
                raise ProblemError(*denial)
        return route, request

    async def _answer(
        self, scope: Message, headers: dict[bytes, bytes], receive: Receive
    ) -> Document | BufferedHttpResponse | SseResponse:
        admitted = self._admit(scope, headers)
        if isinstance(admitted, BufferedHttpResponse):
            return admitted
        route, request = admitted
        address: str | None = None
        if not route.is_local:
            address = scope["client"][0] if scope.get("client") else ""
            self._load.enter(address)
        try:
            if route.method != "GET":
                _read_body(request, route, await self._body(headers, receive))
            if not self._site.is_open and not route.is_local:
                await self._site.open()
            namespace = request.args.get("namespace") if route.has_namespace else None
            request.client = self._site.view(namespace) if namespace else self._site.client
            if not request.args.get("wait") or address is None:
                return await route.handler(request)
            self._load.leave(address)
            address = None
            return await _while_connected(_handled(route, request), receive)
        except FloError as error:
            is_conditional, has_body = 412 in route.others, route.body is not None
            raise problem_of(error, is_conditional=is_conditional, has_body=has_body) from None
        finally:
            if address is not None:
                self._load.leave(address)

    async def _body(self, headers: dict[bytes, bytes], receive: Receive) -> bytes:
        most = self._site.body_bytes_max
        length = headers.get(b"content-length", b"").lstrip(b"0")
        if length.isdigit() and (len(length) > 18 or int(length) > most):
            raise _too_large(most)
        collected = bytearray()
        while True:
            message = await receive()
            if message["type"] != "http.request":
                raise _ClientDisconnectedError
            part: bytes = message.get("body", b"")
            if len(collected) + len(part) > most:
                raise _too_large(most)
            if not message.get("more_body"):
                return bytes(collected + part if collected else part)
            collected += part

    async def _serve_other(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] == "websocket":
            await receive()
            await send({"type": "websocket.close"})
            return
        if scope["type"] != "lifespan":
            raise ValueError(f"unsupported ASGI scope type {scope['type']!r}")
        await receive()
        try:
            await self._site.open()
        except FloError as error:
            _logger.warning(
                "cannot connect to the cluster yet; the next request will retry: %s", error
            )
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await self._site.close()
        await send({"type": "lifespan.shutdown.complete"})


def _joined(pairs: Headers) -> dict[bytes, bytes]:
    """Repeated headers count as one with commas between."""
    values: dict[bytes, list[bytes]] = {}
    for name, value in pairs:
        values.setdefault(name, []).append(value)
    return {name: b", ".join(each) for name, each in values.items()}


def _too_large(most: int) -> ProblemError:
    return ProblemError(
        413, "too_large", f"the request body is too long: at most {most} bytes are allowed"
    )


def _read_url(request: Request, route: Route, names: list[bytes], query: bytes) -> None:
    request.names = found = []
    for field, text in zip(route.names, names, strict=True):
        found.append(field.kind.of_text(field.name, text))
    request.args = route.defaults | query_of(query, route.parameters) if query else route.defaults
    for name in route.required:
        if request.args[name] is REQUIRED:
            raise malformed(f"the parameter {name} is missing")


def _namespace_of(route: Route, request: Request) -> bytes | None:
    """Where the request needs its permission; None stands for all namespaces."""
    if not route.has_namespace:
        return None
    if route.in_database:
        number: int = request.names[0]
        return DATABASES[number]
    name: str = request.args["namespace"] or request.site.client.namespace
    return name.encode("utf-8", "surrogateescape")


def _read_body(request: Request, route: Route, body: bytes) -> None:
    """For requests that may change something, so that nothing in them is silently ignored."""
    for key, name in _CONDITIONS:
        if key in request.headers and all(each.name != name for each in route.headers):
            raise malformed(f"this route does not support the {name} header")
    if request.headers.get(b"content-encoding", b"identity").lower() != b"identity":
        raise ProblemError(415, "encoded", "the body must not be compressed")
    if isinstance(route.body, JsonObjectInput):
        request.args = {**request.args, **route.body.of_json("", _json.parsed(body))}
    elif route.body is not None:
        request.body = body
    elif body and _json.trimmed(body) != b"{}":
        parameters = ", ".join(route.parameters) or "none"
        raise malformed(f"this route takes no body; supported query parameters: {parameters}")


def _without_route(
    scope: Message, path: bytes, methods: dict[str, Route], headers: dict[bytes, bytes]
) -> BufferedHttpResponse:
    if not path:
        # The console's URLs are relative to a folder.
        folder = quote(scope.get("root_path", "").rstrip("/").rpartition("/")[2])
        return BufferedHttpResponse(307, [(b"location", f"./{folder}/".encode()), NO_STORE])
    if not methods:
        detail = f"there is no route {shown(path)}: see /openapi.json for all routes"
        raise ProblemError(404, "no_route", detail)
    allowed = ", ".join([*methods, "OPTIONS"])
    allow = [(b"allow", allowed.encode())]
    if scope["method"] != "OPTIONS":
        raise ProblemError(
            405, "no_method", f"method not allowed: this route supports {allowed}", headers=allow
        )
    if b"access-control-request-method" in headers:
        asked = headers.get(b"access-control-request-headers", b"").lower()
        allow += [
            (b"access-control-allow-methods", allowed.encode()),
            (b"access-control-max-age", b"600"),
        ]
        if asked and not asked.translate(None, _HEADER_NAME_BYTES):
            allow.append((b"access-control-allow-headers", asked))
    return BufferedHttpResponse(204, [*allow, NO_STORE])


async def _handled(route: Route, request: Request) -> Document | BufferedHttpResponse | SseResponse:
    return await route.handler(request)


async def _while_connected(work: Coroutine[None, None, _T], receive: Receive) -> _T:
    """Returns the result of `work`; cancels it and raises _ClientDisconnectedError if the client
    hangs up.

    The work runs in the request's own task, so nothing lies between its result and the response.
    """

    async def watch() -> None:
        while (await receive())["type"] != "http.disconnect":
            pass
        connected.reschedule(0)

    try:
        async with asyncio.timeout(None) as connected:
            watcher = asyncio.create_task(watch())
            try:
                return await work
            finally:
                watcher.cancel()
    except TimeoutError:
        if connected.expired():
            raise _ClientDisconnectedError from None
        raise


async def _send_events(
    events: SseResponse, common: Headers, method: str, receive: Receive, send: Send
) -> None:
    async def pass_on() -> None:
        # Some servers and browsers hold the head back until a part of the body is there.
        await send({"type": "http.response.body", "body": b": open\n\n", "more_body": True})
        async for chunk in events.chunks:
            await send({"type": "http.response.body", "body": chunk, "more_body": True})

    head = [*_EVENT_HEADERS, *common]
    async with aclosing(events.chunks):
        await send({"type": "http.response.start", "status": 200, "headers": head})
        try:
            if method != "HEAD":
                await _while_connected(pass_on(), receive)
        except _ClientDisconnectedError:
            return
    await send({"type": "http.response.body", "body": b""})
