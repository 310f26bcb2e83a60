"""HTTP clients for tests. Every response is compared with what /openapi.json says of it."""

import asyncio
from collections.abc import Iterator
from functools import cache

import httpx
import jsonschema_rs

from flo.web._openapi import document_of
from flo.web._routing import Router
from flo.web._table import TABLE

PATIENCE_S = 60
DOCUMENT = document_of(TABLE)
_ROUTER = Router(TABLE)


def checked_client(address, namespace):
    def add_namespace(request):
        route = _route_of(request)
        if route and "namespace" in route.parameters and "namespace" not in request.url.params:
            # Not `copy_add_param`, which would encode the other parameters again.
            glue = "&" if request.url.query else "?"
            request.url = httpx.URL(f"{request.url}{glue}namespace={namespace}")

    return httpx.Client(
        base_url=f"http://{address}",
        timeout=PATIENCE_S,
        trust_env=False,
        verify=False,  # Loading certificates takes longer than most tests.
        event_hooks={"request": [add_namespace], "response": [_check]},
    )


def _route_of(request):
    return _ROUTER.find(request.url.raw_path.partition(b"?")[0])[0].get(request.method)


def _check(response):
    assert response.headers["x-content-type-options"] == "nosniff"
    assert response.headers["cross-origin-resource-policy"] == "same-origin"
    assert response.headers["cache-control"] in ("no-store", "no-cache")
    route, kind = _route_of(response.request), response.headers.get("content-type", "")
    if route and kind.endswith("json") and response.request.method != "HEAD":
        response.read()
        _validator(route.path, route.method, response.status_code, kind).validate(response.json())


@cache
def _validator(path, method, status, kind):
    answers = DOCUMENT["paths"][path][method.lower()]["responses"]
    schema = (answers.get(str(status)) or answers[f"{status // 100}XX"])["content"][kind]["schema"]
    return jsonschema_rs.validator_for({**_closed(schema), "components": DOCUMENT["components"]})


def _closed(schema):
    """So that a response has no field which the document lacks. The status document has its
    page."""
    if not isinstance(schema, dict):
        return schema
    is_closed = "properties" in schema and "cluster_id" not in schema["properties"]
    found = {name: _closed(each) for name, each in schema.items()}
    return found | {"additionalProperties": False} if is_closed else found


def ok(response):
    assert response.status_code == 200, response.text
    return response.json()


def refused(response, status, code=None):
    """The detail of a problem that has not run."""
    assert response.status_code == status, response.text
    assert response.headers["content-type"] == "application/problem+json"
    problem = response.json()
    assert (problem["status"], problem["ran"]) == (status, "no")
    assert code in (None, problem["code"])
    return problem["detail"]


def pages(api, path, field, **params) -> Iterator[list]:
    while True:
        page = ok(api.get(path, params=params))
        yield page[field]
        if page["cursor"] is None:
            return
        params["cursor"] = page["cursor"]


def waiting(api):
    """How many requests wait at the node."""
    clients = ok(api.get("/v1/clients"))["clients"]
    return sum(each["waiting"] for each in clients if each["protocol"] == "http")


def events(chunks) -> Iterator[tuple[str, str, str]]:
    """Id, type and data of each event, read as browsers do."""
    rest, number, kind, data = b"", "", "message", []
    for chunk in chunks:
        *lines, rest = (rest + chunk).replace(b"\r", b"\n").split(b"\n")
        for line in lines:
            name, _, value = line.decode().partition(":")
            value = value.removeprefix(" ")
            if not line:
                if data:
                    yield number, kind, "\n".join(data)
                kind, data = "message", []
            elif name == "id":
                number = value
            elif name == "event":
                kind = value
            elif name == "data":
                data.append(value)


class Exchange:
    """One request to an application, without a server. The test sends the parts of its body."""

    def __init__(self, app, line, *, address="10.0.0.1", headers=(), parts=(b"",)):
        method, target = line.split()
        path, _, query = target.encode().partition(b"?")
        scope = {"type": "http", "method": method, "raw_path": path, "query_string": query}
        scope |= {"headers": list(headers), "client": (address, 1)}
        self.sent = []
        self.reads = 0
        self.may_send = asyncio.Event()
        self.may_send.set()
        self._incoming = asyncio.Queue()
        for at, part in enumerate(parts, start=1):
            self.give(part, more=at < len(parts))
        self.task = asyncio.ensure_future(app(scope, self._receive, self._send))

    def give(self, part, *, more=False):
        self._incoming.put_nowait({"type": "http.request", "body": part, "more_body": more})

    def hang_up(self):
        self._incoming.put_nowait({"type": "http.disconnect"})

    @property
    def body(self):
        return b"".join(each["body"] for each in self.sent[1:])

    async def response(self):
        await self.task
        head = self.sent[0]
        return httpx.Response(head["status"], headers=head["headers"], content=self.body)

    async def _receive(self):
        self.reads += 1
        return await self._incoming.get()

    async def _send(self, message):
        self.sent.append(message)
        await self.may_send.wait()
