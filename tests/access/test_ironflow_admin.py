"""Ironflow's calls for API keys, and who may make them."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack

import httpx
import ironflow
import pytest
from ironflow.rpc import v1

from cluster.engine.auth import ApiKeyAdminRequest
from cluster.engine.host.key_requests import CallerIdentity, run_order
from cluster.engine.ironflow.values import time_ms
from cluster.testing import HOST, HeldPorts
from flo._util.api_keys import digest_of, new_key
from flo.sync import FloClient
from flo.wire.messages import access as wire
from tests.access.kit import PATIENCE_S, ROOT_KEY, Nodes, running
from tests.ironflow.conftest import no_discovery  # noqa: F401
from tests.ironflow.keys_kit import HEALTH, closed, fresh, name_of  # noqa: F401
from tests.support.waiting import until_sync

# ruff: noqa: F811
KEYS = "/api/v1/apikeys"
inline = pytest.mark.parametrize("closed", ["inline"], indirect=True)


def sdk(closed, key):
    return ironflow.IronflowClient(closed.url, api_key=key, timeout=PATIENCE_S)


def deeds(closed, key):
    found = closed.ask(wire.AuditRead()).records[::-1]
    return [each[2:4] + each[5:8] for each in found if each.who == name_of(key)]


def test_the_sdk_manages_api_keys(closed):
    boss, name, env = closed.key("admin"), fresh(), fresh()
    admin = sdk(closed, boss)
    made = admin.api_keys_create({"name": name, "env_id": f"env_{env}", "expires_in": "720h"})
    first = made["key"]
    assert (made["secret"], made["unconfirmed_nodes"], made["auth_required"]) == (first, [], True)
    assert time_ms("", made["expires_at"]) - time_ms("", made["created_at"]) == 30 * 86_400_000
    shown = admin.api_keys_get(made["id"])
    assert shown == {
        "id": name,
        "name": name,
        "key_prefix": "flo_",
        "role_ids": ["role_developer"],
        "environment_id": f"env_{env}",
        **{each: made[each] for each in ("created_at", "expires_at")},
    }
    assert shown in admin.api_keys_list()
    with FloClient(closed.served.endpoint, key=boss) as flo:
        (info,) = [each for each in flo.keys.list().keys if each.name == name]
    assert (info.allow, info.namespace, info.created_by) == ("write", env, name_of(boss))
    assert admin.api_keys_get(name_of(boss))["role_ids"] == ["role_admin"]
    sdk(closed, first).request("POST", "/api/v1/config/c", body={"a": 1})

    with closed.watch(f"/api/v1/config/none/watch?token={first}") as watch:
        rotated = admin.api_keys_rotate(name)
        assert closed.status(HEALTH, first) in (401, 429)
        assert "unauthenticated" in watch.recv(PATIENCE_S)
    second = rotated["key"]
    assert rotated == made | {"key": second, "secret": second}
    assert sdk(closed, second).request("GET", "/api/v1/config/c")["data"] == {"a": 1}

    for _ in range(2):
        admin.api_keys_delete(name)
    assert closed.status(HEALTH, second) in (401, 429)
    assert name not in [each["id"] for each in admin.api_keys_list()]
    actions = ("key.create", "key.rotate", "key.remove")
    assert deeds(closed, boss) == [(HOST, "ironflow", each, env, name) for each in actions]


def test_a_key_gets_the_answer_to_its_own_rotation_and_deletion(closed):
    first = closed.key("admin")
    second = sdk(closed, first).api_keys_rotate(name_of(first))["key"]
    with closed.http(second) as client:
        assert client.delete(f"{KEYS}/{name_of(first)}").status_code == 204
        assert client.get(KEYS).status_code in (401, 429)


@inline
def test_a_key_gets_the_strongest_of_its_roles_given_in_camel_case(closed):
    with closed.http(ROOT_KEY) as client:
        for roles, right in (
            (["viewer"], "role_viewer"),
            (["role_admin", "role_viewer"], "role_admin"),
        ):
            made = client.post(KEYS, json={"name": fresh(), "envId": "a", "roleIds": roles}).json()
            assert (made["role_ids"], made["environment_id"]) == ([right], "env_a")
            status = closed.status("POST /api/v1/config/{name}", made["secret"])
            assert status == (403 if right == "role_viewer" else 200)
            assert closed.status(f"GET {KEYS}", made["secret"]) == 403


@inline
def test_mistakes_make_no_key_and_repeat_none(closed):
    key, before = closed.key("read"), closed.gate.table.version
    with closed.http(ROOT_KEY) as client:
        for body, status, words in (
            ({"name": "my key"}, 400, "not a valid API key name"),
            ({"name": key}, 400, "got the secret key itself"),
            ({"name": name_of(key)}, 409, "exists"),
            ({"environment": "a"}, 400, "unknown API key field 'environment'"),
            ({"env_id": ""}, 400, "use 1 to 63"),
            ({"env_id": "flo.engine"}, 400, "reserved for the engine"),
            ({"role_ids": ["role_owner"]}, 400, "role_viewer or"),
            ({"role_ids": "admin"}, 400, "must be a list"),
            ({"expires_in": "soon"}, 400, "expires_in"),
            ({"expires_in": "0s"}, 400, "expires_in"),
            ({"tool_scopes": ["a"]}, 501, "tool_scopes"),
        ):
            answer = client.post(KEYS, json={"name": "a"} | body)
            assert (answer.status_code, words in answer.json()["error"]) == (status, True), body
            assert key not in answer.text
        assert client.post(f"{KEYS}/{name_of(key)}/rotate", json={"a": 1}).status_code == 400
        for verb, end in (("GET", ""), ("DELETE", ""), ("POST", "/rotate")):
            assert client.request(verb, f"{KEYS}/{name_of(key)[:-1]}{end}").status_code == 404
            assert key not in client.request(verb, f"{KEYS}/{key}{end}").text
        assert closed.gate.table.version == before

        short = client.post(KEYS, json={"name": "k" * 64, "expires_in": "1ms"}).json()
        until_sync(lambda: closed.status(HEALTH, short["key"]) != 200)
        assert "has expired" in client.post(f"{KEYS}/{short['id']}/rotate").json()["error"]


@inline
def test_of_racing_rotations_one_key_is_left(closed):
    name = name_of(closed.key("read"))
    with ThreadPoolExecutor(4) as pool:
        made = list(pool.map(sdk(closed, ROOT_KEY).api_keys_rotate, [name] * 4))
    assert [closed.status(HEALTH, each["key"]) for each in made].count(200) == 1


@inline
def test_a_key_of_one_environment_sees_only_that(closed):
    boss, own, other = closed.key("admin"), fresh(), fresh()
    admin, projects = sdk(closed, boss), []
    for name in (own, other):
        projects.append(admin.projects_create({"name": name})["id"])
        admin.environments_create({"name": name, "project_id": projects[-1]})
    with ironflow.IronflowRPC(closed.url, api_key=boss, timeout=PATIENCE_S) as rpc:
        request = v1.RotateAPIKeyRequest(id=f"env_{own}")
        old, key = [rpc.environments.rotate_api_key(request).api_key for _ in range(2)]
    assert closed.status(HEALTH, old) in (401, 429)
    assert [each["name"] for each in sdk(closed, key).environments_list()] == [own]
    assert [each["name"] for each in sdk(closed, key).projects_list()] == [own]
    for name, status in ((own, 200), (other, 403), (fresh(), 403)):
        assert closed.status("EnvironmentService/GetEnvironment", key, body={"id": name}) == status

    with pytest.raises(ironflow.IronflowError, match="still has API keys"):
        admin.environments_delete(own)
    admin.environments_delete(other)
    admin.projects_delete(projects[1])
    until_sync(lambda: len(deeds(closed, boss)) == 8)
    assert [each[2:] for each in deeds(closed, boss)[-2:]] == [
        ("environment_delete", other, ""),
        ("project_delete", "", projects[1]),
    ]


async def test_the_node_itself_checks_who_orders(tmp_path):
    async with running(tmp_path) as nodes:

        async def code(action, key=None, *, is_local=False):
            who = CallerIdentity(
                key and digest_of(key.encode()).hex(), "192.0.2.1", is_local, False
            )
            digest = digest_of(new_key().encode()).hex()
            order = ApiKeyAdminRequest(action, "web", digest, wire.READ, keeps_open=True)
            outcome = await run_order(nodes.nodes[1]._core.router, who, order)
            return getattr(outcome, "code", "done")

        await nodes.create_key("web", keeps_open=True)
        for action in ("create", "rotate", "remove"):
            assert await code(action) == await code(action, ROOT_KEY) == "permission_denied"
        assert await code("rotate", is_local=True) == "done"
        lesser = [await nodes.create_key("a", "admin", "shop"), await nodes.create_key("b")]
        for action in ("list", "create", "rotate", "remove"):
            assert [await code(action, key) for key in lesser] == ["permission_denied"] * 2
            assert await code(action, is_local=True) == "unauthenticated"


async def test_the_first_key_closes_all_nodes_and_a_rotation_holds_on_all(tmp_path):
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(HeldPorts(3)).numbers
        nodes = Nodes(tmp_path, 3)
        stack.push_async_callback(nodes.stop_all)
        for node, port in enumerate(ports, 1):
            await nodes.start(node, ironflow_port=port)
        for each in nodes.nodes.values():
            await each.ready(PATIENCE_S)
        client = httpx.AsyncClient(timeout=PATIENCE_S, trust_env=False, verify=False)
        await stack.enter_async_context(client)

        async def send(node, verb, path, key=None, **body):
            headers = {"authorization": f"Bearer {key}"} if key else {}
            url = f"http://{HOST}:{ports[node - 1]}{path}"
            return await client.request(verb, url, headers=headers, json=body)

        async def statuses(key):
            answers = await asyncio.gather(*(send(n, "GET", KEYS, key) for n in nodes.nodes))
            return {each.status_code for each in answers}

        assert await statuses(None) == {200}
        early = (await send(1, "POST", KEYS, name="early", keep_open=True)).json()
        assert (early["auth_required"], await statuses(None)) == (False, {200})
        made = (await send(1, "POST", KEYS, name="ops", role_ids=["role_admin"])).json()
        assert (made["auth_required"], made["unconfirmed_nodes"]) == (True, [])
        assert (await statuses(None), await statuses(made["key"])) == ({401}, {200})
        key = (await send(2, "POST", f"{KEYS}/ops/rotate", made["key"])).json()["key"]
        assert (await statuses(made["key"]), await statuses(key)) == ({401}, {200})

        await nodes.stop(3)
        answer = await send(1, "DELETE", f"{KEYS}/early", key)
        assert (answer.status_code, answer.json()["unconfirmed_nodes"]) == (202, [3])
