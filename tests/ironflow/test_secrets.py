"""The routes of secrets."""

import json
import time

import flo.sync
from flo.functions._store.secrets import reveal
from flo.functions._store.topics import TOPICS

SECRETS = "/api/v1/secrets"


async def revealed(endpoint, env, *names):
    async with flo.FloClient(endpoint, namespace=env) as own:
        return await reveal(own.secrets._gateway, names)


async def test_the_sdk_manages_secrets_and_sees_no_value(client, endpoint, env):
    here = {"x_ironflow_environment_id": env}
    made = client.secrets_create({"name": "A", "value": "hidden 1", "description": "why"}, **here)
    assert made.keys() == {"name", "revision", "description", "created_at", "updated_at"}
    assert client.secrets_get("A", **here) == made
    updated = client.secrets_update("A", {"value": "hidden 2"}, **here)
    assert (updated["revision"], updated["description"]) == (2, "why")
    renamed = client.secrets_patch("A", {"name": "B", "description": ""}, **here)
    assert (renamed["name"], "description" in renamed) == ("B", False)
    assert client.secrets_list(**here) == [renamed]
    assert client.secrets_list(x_ironflow_environment_id=f"{env}-other") == []
    assert await revealed(endpoint, env, "A", "B") == {"B": "hidden 2"}
    client.secrets_delete("B", **here)
    assert client.secrets_list(**here) == []


def test_wrong_calls_are_refused_and_repeat_no_value(http):
    for name, status in (("A", 201), ("A", 200), ("B", 201)):
        assert http.post(SECRETS, json={"name": name, "value": "v"}).status_code == status
    for verb, path, body, status in (
        ("POST", "", {"value": "hidden"}, 400),
        ("POST", "", {"name": "a b", "value": "hidden"}, 400),
        ("POST", "", {"name": "C"}, 400),
        ("POST", "", {"name": "C", "value": ["hidden"]}, 400),
        ("POST", "", {"name": "C", "value": "hidden" * 11_000}, 400),
        ("POST", "", {"name": "C", "value": "hidden", "description": "d" * 1025}, 400),
        ("PUT", "/C", {"value": "hidden"}, 404),
        ("PATCH", "/C", {"name": "D"}, 404),
        ("PATCH", "/A", {"name": "B"}, 409),
        ("GET", "/C", None, 404),
        ("DELETE", "/C", None, 404),
    ):
        answer = http.request(verb, SECRETS + path, json=body)
        assert (verb, path, answer.status_code) == (verb, path, status)
        assert "hidden" not in answer.text
    assert [(each["name"], each["revision"]) for each in http.get(SECRETS).json()] == [
        ("A", 2),
        ("B", 1),
    ]


def test_each_change_is_announced_once_without_the_value(http, endpoint, env):
    http.post(SECRETS, json={"name": "A", "value": "hidden"})
    http.put(f"{SECRETS}/A", json={"value": "hidden too"})
    http.patch(f"{SECRETS}/A", json={})
    http.patch(f"{SECRETS}/A", json={"name": "B"})
    http.delete(f"{SECRETS}/B")
    with flo.sync.FloClient(endpoint, namespace=env) as own:
        while len(records := own.stream.read(TOPICS.decode()).records) < 5:
            time.sleep(0.01)
    messages = [json.loads(each.payload) for each in records]
    assert [each["name"].removeprefix("system.secret.") for each in messages] == [
        *("A.created", "A.updated", "A.deleted", "B.created", "B.deleted")
    ]
    assert messages[1]["data"] == {"name": "A", "action": "updated", "revision": 2}
    assert "hidden" not in repr(messages)
