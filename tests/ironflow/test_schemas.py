"""The schema registry, and the SDK's upcasters."""

import asyncio
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from ironflow import UpcasterRegistry
from ironflow.rpc import v1
from ironflow.worker import function

from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.schemas import documents, registry, traffic
from cluster.testing import HOST
from flo import FloClient
from tests.ironflow.conftest import ENVIRONMENT_HEADER
from tests.ironflow.kit import request
from tests.ironflow.webhooks_kit import refused

SCHEMAS = "/api/v1/events/schemas"
ORDER = '{"type": "object",\n "required": ["ü"]}'


def register(rpc, name, version, text=ORDER, **fields):
    given = v1.RegisterSchemaRequest(event_name=name, version=version, schema_json=text, **fields)
    return rpc.event_schemas.register(given).status


def posted(http, schema, **fields):
    text = schema if isinstance(schema, str) else json.dumps(schema)
    return http.post(SCHEMAS, json={"event_name": "a", "version": 1, "schema_json": text} | fields)


def test_the_sdk_keeps_versions(rpc):
    def get(name, version=0):
        return schemas.get(v1.GetSchemaRequest(event_name=name, version=version))

    def listed(**fields):
        page = schemas.list(v1.ListSchemasRequest(**fields))
        return [(each.event_name, each.version) for each in page.schemas], page.total_count

    schemas, kept = rpc.event_schemas, [("order", 2), ("order", 10), ("order.paid", 11)]
    assert [register(rpc, *each) for each in reversed(kept)] == 3 * ["created"]
    first = get("order", 2)
    assert (first.schema_json, get("order").version) == (ORDER, 10)
    assert register(rpc, "order", 2, "true", description="any") == "updated"
    again = get("order", 2)
    assert (again.schema_json, again.description) == ("true", "any")
    assert again.created_at == first.created_at
    assert (listed(), listed(event_name="order")) == ((kept, 3), (kept[:2], 2))
    assert listed(limit=1, offset=1) == (kept[1:2], 3)
    schemas.delete(v1.DeleteSchemaRequest(event_name="order", version=10))
    assert get("order").version == 2
    with refused("not_found", "no schema in version 10"):
        schemas.delete(v1.DeleteSchemaRequest(event_name="order", version=10))
    with refused("not_found", "no schema"):
        get("ord")


def test_rest_routes_register_read_upcast_and_delete_schemas(http, env):
    with ThreadPoolExecutor(3) as pool:
        answers = list(pool.map(lambda _: posted(http, ORDER, event_name="a/b"), range(3)))
    assert sorted(each.status_code for each in answers) == [200, 200, 201]
    (shown,) = http.get(SCHEMAS).json()["schemas"]
    assert (shown["event_name"], shown["version"], shown["schema_json"]) == ("a/b", 1, ORDER)
    assert http.get(f"{SCHEMAS}/a%2Fb").json() == http.get(f"{SCHEMAS}/a%2Fb/1").json() == shown
    assert http.get(SCHEMAS, headers={ENVIRONMENT_HEADER: f"{env}-2"}).json()["schemas"] == []
    trial = {"eventName": "a/b", "fromVersion": 1, "toVersion": 2, "data": [1]}
    answer = http.post("/api/v1/events/upcast", json=trial).json()
    assert (answer["success"], answer["data"], len(answer["steps_applied"])) == (True, [1], 1)
    deletions = [http.delete(f"{SCHEMAS}/a%2Fb/{each}").status_code for each in ("x", 0, 1, 1)]
    assert deletions == [400, 400, 204, 404]


def test_an_upcast_is_tried(rpc):
    def tried(first, last):
        fields = {"event_name": "a", "from_version": first, "to_version": last, "data": {"n": 1}}
        return rpc.event_schemas.test_upcast(request(v1.TestUpcastRequest, **fields))

    register(rpc, "a", 2)
    answer = tried(1, 3)
    assert answer.data.to_python() == {"n": 1}
    assert [
        (each.from_version, each.to_version, each.description) for each in answer.steps_applied
    ] == [
        (1, 2, "upcast to v2"),
        (2, 3, "no schema registered for version 3"),
    ]
    for first, last in ((0, 1), (2, 2), (1, 2**31 - 1)):
        with refused("invalid_argument", "invalid to_version" if first else "from_version"):
            tried(first, last)


@pytest.mark.parametrize(
    ("schema", "fields", "cause"),
    [
        ("{", {}, "not valid JSON"),
        ("[" * 500 + "]" * 500, {}, "nests"),
        ('"text"', {}, "expected an object"),
        ({"title": "a" * 70_000}, {}, "at most 65536"),
        ({"properties": {"a": {"type": "text"}}}, {}, "at /properties/a/type"),
        ({"pattern": "("}, {}, "regex"),
        ({"$ref": "#/$defs/none"}, {}, "does not exist"),
        ({"allOf": [{"pattern": rf"\p{{L}}{{150}}{n}"} for n in range(1000)]}, {}, "to compile"),
        ({}, {"version": 0}, "version of 0"),
        ({}, {"event_name": ""}, "event_name is required"),
        ({}, {"event_name": "a 1"}, "no spaces"),
        ({}, {"description": "a" * 2000}, "description"),
    ],
    ids=range(12),
)
def test_a_mistake_in_a_schema_is_named(http, schema, fields, cause):
    answer = posted(http, schema, **fields)
    assert (answer.status_code, cause in answer.text) == (400, True), answer.text
    assert http.get(SCHEMAS).json()["total_count"] == 0


def test_no_reference_is_fetched(http, tmp_path):
    (tmp_path / "other.json").write_text("{}")
    with socket.create_server((HOST, 0)) as server:
        remote = f"http://{HOST}:{server.getsockname()[1]}/other.json"
        for target in (remote, (tmp_path / "other.json").as_uri()):
            assert "fetches no $ref" in posted(http, {"$ref": target}).json()["message"]
        assert posted(http, {"$schema": remote}).status_code == 400
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    draft = {"$schema": "http://json-schema.org/draft-07/schema#", "items": [{"$ref": "#"}]}
    assert posted(http, draft).status_code == 201


def test_the_report_says_that_nothing_is_enforced(rpc):
    register(rpc, "a", 2)
    register(rpc, "b", 1, '{"sample": 1}')
    for name, version in (("a", 1), ("a", 2), ("a", 2), ("c", 1)):
        rpc.events.emit(request(v1.TriggerRequest, event=name, version=version, data=[]))
    report = rpc.event_schemas.check_enforcement(v1.CheckEnforcementRequest())
    assert (report.mode, report.traffic_window_hours, report.total_schemas) == ("off", 24, 2)
    a, b = report.schemas
    seen = [(each.version, each.count, each.schema_hash) for each in a.traffic]
    assert (seen, a.asserts, a.traffic_truncated) == ([(1, 1, ""), (2, 2, "")], True, False)
    assert (b.traffic, b.asserts, b.schema_hash == a.schema_hash) == ([], False, False)


@pytest.mark.parametrize(
    ("schema", "asserts"),
    [
        (False, True),
        ({"properties": {"a": {"items": {"minimum": 0}}}}, True),
        ({"additionalProperties": False}, True),
        ({"properties": {"type": {"title": "a"}}, "required": []}, False),
        ({"anyOf": [{"type": "string"}, {}]}, False),
    ],
)
def test_whether_a_schema_asserts(schema, asserts):
    assert documents.asserts(schema) is asserts


async def test_the_limits_of_an_environment_and_of_a_report(sdk, endpoint, env, monkeypatch):
    monkeypatch.setattr(registry, "SCHEMAS_MAX", 2)
    monkeypatch.setattr(traffic, "EVENTS_MAX", 2)
    async with FloClient(endpoint, namespace=env) as flo:
        gateway = flo.runs._gateway
        puts = [registry.put(gateway, registry.Schema("a", n, "", 0, "{}")) for n in (1, 2, 3)]
        results = await asyncio.gather(*puts, return_exceptions=True)
        assert sum(isinstance(each, ApiError) for each in results) == 1
        await registry.remove(gateway, "a", (await registry.find(gateway, "a", 0)).version)
        await registry.put(gateway, registry.Schema("b", 1, "", 0, "{}"))
        for _ in range(3):
            await sdk.emit("a")
        assert await traffic.versions_of(gateway, {"a"}, 0) == ({"a": {1: 2}}, True)
        assert await traffic.versions_of(gateway, {"a"}, gateway.now_ms() + 1000) == ({}, False)


async def test_a_worker_lifts_each_version_to_the_newest(sdk):
    upcasters = UpcasterRegistry()
    upcasters.register("go", 2, 3, lambda data: {"cents": 100 * data["euros"]})
    upcasters.register("go", 3, 4, lambda data: {"price": data})

    @function(id="f", triggers=[{"event": "go"}])
    async def echo(ctx):
        return ctx.event.data

    newest = {"price": {"cents": 300}}
    assert upcasters.upcast("go", {"euros": 3}, 2, 4) == newest
    async with sdk.worker(echo, upcasters=upcasters):
        for version, data in ((2, {"euros": 3}), (3, {"cents": 300}), (4, newest)):
            assert await sdk.output(await sdk.start("go", data, version=version)) == newest
        assert "no upcaster from v1" in (await sdk.error(await sdk.start("go")))["message"]
