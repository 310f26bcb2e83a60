"""Every route of the HTTP API, with each kind of key."""

import pytest
import pytest_asyncio

from flo.web._table import FILES, TABLE
from tests.access.kit import running
from tests.access.web import bearer, http_client

pytestmark = pytest.mark.asyncio(loop_scope="module")

GROUP = "/v1/streams/{stream}/groups/{group}"
# What each route needs. A route that is missing here fails the tests.
TYPES = " ".join(
    f"/v1/redis/{{database}}/{each}/{{key}}" for each in ("hashes", "sets", "lists", "streams")
)
DECIDED = {
    "no key": "GET / /console/{key} /docs /health /ready /serving",
    "any key": "GET /v1/access /v1/cluster /v1/namespaces /v1/rates /v1/redis /metrics"
    " /v1/usage /openapi.json",
    "read": f"""
        GET /v1/kv /v1/kv/{{key}} /v1/history/{{key}} /v1/json/{{key}} /v1/queues
        /v1/queues/{{queue}} /v1/queues/{{queue}}/messages /v1/queues/{{queue}}/dead /v1/streams
        /v1/streams/{{stream}} /v1/streams/{{stream}}/records /v1/streams/{{stream}}/follow
        /v1/streams/{{stream}}/groups {GROUP} {GROUP}/pending {GROUP}/dead /v1/functions /v1/runs
        /v1/runs/{{run}} /v1/runs/{{run}}/result /v1/runs/{{run}}/history /v1/actions /v1/workers
        /v1/runs/{{run}}/output
        /v1/runs/{{run}}/changes
        /v1/workflows /v1/events /v1/blocked-runs /v1/queues/{{queue}}/usage
        /v1/workflows/{{workflow}} /v1/workflows/{{workflow}}/program /v1/workflow-runs
        /v1/workflow-runs/{{run}} /v1/workflow-runs/{{run}}/history /v1/schedules
        /v1/redis/{{database}}/keys /v1/redis/{{database}}/keys/{{key}}
        /v1/redis/{{database}}/strings/{{key}} /v1/redis/{{database}}/zsets/{{key}} {TYPES}
        POST /v1/mget""",
    "write": f"""
        PUT /v1/kv/{{key}} /v1/json/{{key}} /v1/workflows/{{workflow}}
        /v1/redis/{{database}}/strings/{{key}}
        DELETE /v1/kv/{{key}} /v1/json/{{key}} {GROUP} /v1/redis/{{database}}/keys/{{key}}
        POST /v1/incr/{{key}} /v1/touch/{{key}} /v1/transactions /v1/queues/{{queue}}/messages
        /v1/queues/{{queue}}/dequeue /v1/queues/{{queue}}/ack /v1/queues/{{queue}}/nack
        /v1/queues/{{queue}}/touch /v1/queues/{{queue}}/requeue /v1/streams/{{stream}}/records
        /v1/streams/{{stream}}/trim {GROUP}/read {GROUP}/ack {GROUP}/nack {GROUP}/touch
        {GROUP}/claim {GROUP}/requeue /v1/functions/{{function}}/runs
        /v1/runs/retry /v1/runs/cancel /v1/runs/{{run}}/accept-arguments /v1/runs/{{run}}/rollback
        /v1/functions/{{function}}/accept-arguments
        /v1/runs/{{run}}/messages/{{message}} /v1/runs/{{run}}/cancel /v1/runs/{{run}}/retry
        /v1/runs/{{run}}/steps/{{step}}/patch /v1/runs/{{run}}/steps/{{step}}/accept
        /v1/runs/{{run}}/pause /v1/runs/{{run}}/resume /v1/actions/{{action}}/invoke
        /v1/workflows/{{workflow}}/disable /v1/workflows/{{workflow}}/enable
        /v1/workflows/{{workflow}}/runs /v1/workflow-runs/{{run}}/signals/{{signal}}
        /v1/workflow-runs/{{run}}/cancel /v1/schedules/{{function}}/pause
        /v1/schedules/{{function}}/resume /v1/schedules/{{function}}/run /v1/events/{{event}}
        /v1/redis/{{database}}/touch/{{key}} /v1/redis/{{database}}/zsets/{{key}} {TYPES}""",
    "admin": f"""
        DELETE /v1/queues/{{queue}} /v1/queues/{{queue}}/dead /v1/streams/{{stream}} {GROUP}/dead
        POST /v1/queues/{{queue}}/purge /v1/queues/{{queue}}/limits""",
    "admin of all": """
        GET /v1/clients /v1/keys /v1/audit DELETE /v1/clients/{id} /v1/keys/{name}
        POST /v1/keys /v1/cluster/hand-over /v1/namespaces/{name}/limits PUT /v1/access""",
}
RIGHTS = ("read", "write", "admin")
# The namespaces of two Redis databases, so that the same keys try those routes too.
OWN, OTHER = 1, 2
EXAMPLES = {"run": "r" + "0" * 26, "id": "999999", "ttl": "1s", "keep": "1", "key": "style.css"}
EXAMPLES["step"] = "0"
BODIES = {
    "get_keys": {"keys": ["a"]},
    "commit": {"operations": [{"incr": {"key": "n"}}]},
    "change_members": {"remove": [{"member": "a"}]},
    "change_hash": {"remove": [{"field": "a"}]},
    "change_set": {"remove": [{"member": "a"}]},
    "change_list": {"remove": {"value": "a"}},
    "add_entry": {"fields": [{"field": "a", "value": "b"}]},
    "claim": {"consumer": "a"},
    **dict.fromkeys(("ack_messages", "nack_messages", "touch_messages"), {"seqs": [1]}),  # noqa: RUF024
    **dict.fromkeys(("ack_records", "nack_records", "touch_records"), {"ids": ["1-0"]}),  # noqa: RUF024
    **dict.fromkeys(("requeue_messages", "requeue_records"), {"all": True}),  # noqa: RUF024
}
ROUTES = [*TABLE, *FILES]


def decisions():
    found = {}
    for need, text in DECIDED.items():
        for word in text.split():
            if word.isupper():
                method = word
            else:
                assert (method, word) not in found
                found[method, word] = need
    return found


NEEDS = decisions()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with running(tmp_path_factory.mktemp("routes")) as started:
        yield started


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def http(nodes):
    await nodes.create_key("first", "admin")
    async with http_client(nodes) as client:
        yield client


async def status_of(http, route, key, database=OWN):
    names = {each.name: EXAMPLES.get(each.name, "a") for each in route.names}
    path = route.path.format(**names | {"database": database})
    query = {name: EXAMPLES.get(name, "a") for name in route.required}
    if "namespace" in route.parameters:
        query["namespace"] = f"redis{database}"
    body = None if route.body is None else BODIES.get(route.handler.__name__, {})
    headers = bearer(key) if key else {}
    async with http.stream(route.method, path, params=query, json=body, headers=headers) as answer:
        if route.handler.__name__ != "follow" or answer.status_code != 200:
            await answer.aread()
        assert ("www-authenticate" in answer.headers) == (answer.status_code == 401)
        return answer.status_code


async def test_every_route_has_a_decision():
    assert set(NEEDS) == {(route.method, route.path) for route in ROUTES}


async def test_without_a_key(http):
    for route in ROUTES:
        is_public = NEEDS[route.method, route.path] == "no key"
        expected = (200, 307, 503) if is_public else (401,)
        assert await status_of(http, route, None) in expected, route.path


async def test_with_a_withdrawn_key(nodes, http):
    key = await nodes.create_key("withdrawn", "admin")
    assert (await http.get("/v1/keys", headers=bearer(key))).status_code == 200
    await nodes.remove_key("withdrawn")
    for route in TABLE:
        if NEEDS[route.method, route.path] != "no key":
            assert await status_of(http, route, key) in (401, 429), route.path


@pytest.mark.parametrize("right", RIGHTS)
@pytest.mark.extended(after=1)
async def test_with_a_key_of_one_namespace(nodes, http, right):
    key = await nodes.create_key(right, right, f"redis{OWN}")
    allowed = ("no key", "any key", *RIGHTS[: RIGHTS.index(right) + 1])
    for route in TABLE:
        need, line = NEEDS[route.method, route.path], f"{route.method} {route.path}"
        if need in RIGHTS:
            assert await status_of(http, route, key, OTHER) == 403, line
        if need not in allowed:
            assert await status_of(http, route, key) == 403, line
        elif line == "PUT /v1/workflows/{workflow}":
            continue  # It would start the engine.
        elif need in (right, "any key"):
            assert await status_of(http, route, key) in (200, 400, 404, 409), line


async def test_a_write_key_of_all_namespaces_is_no_admin(nodes, http):
    key = await nodes.create_key("everywhere", "write")
    for route in TABLE:
        if NEEDS[route.method, route.path].startswith("admin"):
            assert await status_of(http, route, key) == 403, route.path
