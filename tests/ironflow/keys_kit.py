"""A node whose Ironflow API needs keys."""

import asyncio
import http.client
import json
import re
import uuid
from contextlib import closing, contextmanager

import httpx
import pytest
from websockets.sync.client import connect

from cluster.engine.host.child import SubprocessEngine
from cluster.engine.ironflow import catalog
from cluster.engine.ironflow.calls import BidiStream, ServerStream
from cluster.engine.ironflow.http.connect import frame
from cluster.engine.ironflow.http.routing import CONNECT_PREFIX
from cluster.engine.ironflow.routes import ROUTES
from cluster.testing import HOST
from flo._util.api_keys import digest_of, new_key
from flo.wire.messages import access as wire
from flo.wire.messages.core import CallContext
from tests.access.kit import PATIENCE_S, SECRET
from tests.ironflow.conftest import running_node
from tests.support.waiting import until_sync

STREAMS = {each.method for each in ROUTES if isinstance(each, ServerStream | BidiStream)}
HEALTH = "IronflowService/Health"

_HANDSHAKE = {
    "connection": "upgrade",
    "upgrade": "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": "AAAAAAAAAAAAAAAAAAAAAA==",
}


class Closed:
    """A node that needs keys."""

    def __init__(self, served):
        self.served = served
        self.url = served.url
        self.port = served.node.config.ironflow_port
        self.gate = served.node._core.router.admission.gate

    def ask(self, body):
        work = self.served.node._connector.ask(body, CallContext())
        return asyncio.run_coroutine_threadsafe(work, self.served.loop).result(2 * PATIENCE_S)

    def key(self, right, namespace="", **more):
        key = new_key()
        fields = name_of(key).encode(), digest_of(key.encode()), wire.RIGHTS[right]
        self.change(wire.AccessKeyCreate(*fields, namespace.encode(), **more))
        return key

    def remove(self, key):
        self.change(wire.AccessKeyRemove(name_of(key).encode()))

    def change(self, body):
        """On a stalled host the first response may come before the engine has confirmed."""
        until_sync(lambda: self.ask(body) == wire.AccessKeysChanged(True))

    def http(self, key=None, env=None):
        options = {"timeout": PATIENCE_S, "trust_env": False, "verify": False}
        return httpx.Client(base_url=self.url, headers=headers_of(key, env), **options)

    @contextmanager
    def sent(self, name, key, env=None, *, body=None, query="", source=HOST):
        """The connection of a call of the catalog, with "x" for the parts of its path."""
        verb, _, path = name.partition(" ")
        headers, data = headers_of(key, env), json.dumps(body or {}).encode()
        headers["content-type"] = "application/json"
        if not path:
            verb, path = "POST", CONNECT_PREFIX + name
        if name in STREAMS:
            headers["content-type"], data = "application/connect+json", frame(data)
        if verb == catalog.WEBSOCKET:
            verb, headers = "GET", headers | _HANDSHAKE
        path = re.sub(r"\{.*?\}", "x", path) + query
        line = http.client.HTTPConnection(HOST, self.port, PATIENCE_S, (source, 0))
        with closing(line):
            line.request(verb, path, None if verb == "GET" else data, headers)
            yield line

    def status(self, *given, **options):
        with self.sent(*given, **options) as line, line.getresponse() as answer:
            return answer.status

    def under_way(self):
        with self.http() as client:
            return int(client.get("/metrics").text.split()[-1]) - 1

    def watch(self, path, **options):
        address = f"ws://{HOST}:{self.port}{path}"
        return connect(address, proxy=None, open_timeout=PATIENCE_S, **options)


def name_of(key):
    return "k" + digest_of(key.encode()).hex()[:16]


def headers_of(key, env):
    given = {"authorization": key and f"Bearer {key}", "x-ironflow-environment": env}
    return {name: value for name, value in given.items() if value}


def fresh():
    return f"e-{uuid.uuid4().hex[:12]}"


@pytest.fixture(scope="module", params=["inline", "process"])
def closed(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("keys")
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "process":
            patch.setattr("cluster.engine.host.inline.InProcessEngine", SubprocessEngine)
        with running_node(directory, partition_count=2, secret=SECRET, access="required") as node:
            found = Closed(node)
            assert found.status(HEALTH, None) == 401
            yield found
