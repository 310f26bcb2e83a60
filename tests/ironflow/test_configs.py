"""Config documents."""

from concurrent.futures import ThreadPoolExecutor

from cluster.engine.ironflow.kv import configs
from tests.ironflow.conftest import BoundClient
from tests.ironflow.stores_kit import refused


def test_a_document_is_set_patched_listed_and_deleted(client):
    first = client.config_create("app", {"gone": 1})
    second = client.config_create("app", {"a": {"x": 1}, "b": "é"})
    third = client.config_patch("app", {"a": {"y": 2}, "c": None})
    assert first["revision"] < second["revision"] < third["revision"]
    found = client.config_get("app")
    data = {"a": {"y": 2}, "b": "é", "c": None}
    assert found == {**third, "data": data, "updatedAt": found["updatedAt"]}
    client.config_patch("app/new", {"n": 1})
    assert client.config_list()["configs"] == [found, client.config_get("app/new")]

    for _ in range(2):
        client.config_delete("app")
    with refused(404, "config not found"):
        client.config_get("app")
    assert [each["name"] for each in client.config_list()["configs"]] == ["app/new"]
    client.config_patch("app", {"n": 2})
    assert client.config_get("app")["data"] == {"n": 2}


def test_a_write_whose_condition_fails_gets_412(client):
    old = str(client.config_create("app", {}, if_none_match="*")["revision"])
    new = str(client.config_patch("app", {"a": 1}, if_match=old)["revision"])
    with refused(412):
        client.config_create("app", {}, if_none_match="*")
    with refused(412):
        client.config_create("app", {}, if_match=old)
    with refused(412):
        client.config_patch("app", {"a": 2}, if_match=old)
    with refused(412):
        client.config_delete("app", if_match=old)
    assert client.config_get("app")["data"] == {"a": 1}
    client.config_delete("app", if_match=f'"{new}"')
    assert client.config_list()["configs"] == []


def test_concurrent_patches_lose_no_field(client):
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda n: client.config_patch("app", {str(n): n}), range(12)))
    assert client.config_get("app")["data"] == {str(n): n for n in range(12)}


def test_environments_have_their_own_documents(client, url, env):
    other = BoundClient(url, env + "-other")
    client.config_create("app", {"a": 1})
    assert other.config_list()["configs"] == []
    other.config_patch("app", {"b": 2})
    assert [each.config_get("app")["data"] for each in (client, other)] == [{"a": 1}, {"b": 2}]


def test_limits(client, http, monkeypatch):
    assert http.post("/api/v1/config/a", json=[1]).status_code == 400
    assert http.post("/api/v1/config/a%0A", json={}).status_code == 400
    client.config_create("a", {"x": "x" * 300_000})
    with refused(413, "at most 524288"):
        client.config_patch("a", {"y": "y" * 300_000})
    client.config_create("b", {"x": "x" * 100})
    monkeypatch.setattr(configs, "_LISTED_BYTES_MAX", 300_050)
    assert ["data" in each for each in client.config_list()["configs"]] == [True, False]
