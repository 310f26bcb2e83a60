"""Projects and environments, on a cluster without keys."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import ironflow
import pytest
from click.testing import CliRunner
from ironflow.rpc import v1

from cluster.engine.ironflow.admin import contents, records
from flo.cli import main
from flo.sync import FloClient
from tests.ironflow.conftest import TIMEOUT_S, running_node
from tests.ironflow.kit import call

SERVICE = "/ironflow.v1.EnvironmentService"


def refused(status, match, work, *given):
    with pytest.raises(ironflow.IronflowError, match=match) as caught:
        work(*given)
    assert caught.value.status_code == status


def names(client, **query):
    return [each["name"] for each in client.environments_list(**query)]


def test_a_project_is_created_renamed_and_deleted_once_empty(client, env):
    made = client.projects_create({"name": env, "description": "Läden"})
    assert made.keys() == {"id", "name", "description", "org_id", "created_at", "updated_at"}
    assert made in client.projects_list()
    refused(409, "exists", client.projects_create, {"name": env})

    renamed = client.projects_update(made["id"], {"name": f"{env} 2"})
    assert renamed == made | {"name": f"{env} 2", "updated_at": renamed["updated_at"]}
    assert client.projects_update(made["id"], {"description": ""})["name"] == f"{env} 2"
    refused(409, "exists", client.projects_update, made["id"], {"name": "default"})

    client.environments_create({"name": env, "project_id": made["id"]})
    refused(412, env, client.projects_delete, made["id"])
    client.environments_update(env, {"name": env, "project_id": "proj_default"})
    assert client.projects_delete(made["id"]) == {"deleted": made["id"]}
    assert made["id"] not in [each["id"] for each in client.projects_list()]
    refused(404, "no project", client.projects_delete, made["id"])
    refused(412, "default", client.projects_delete, "proj_default")


def test_an_environment_is_created_changed_and_deleted(client, http, rpc, env):
    project = client.projects_create({"name": env})["id"]
    assert env not in names(client)
    made = http.post("/api/v1/environments", json={"name": env, "projectId": project}).json()
    assert (made["id"], made["project_id"], made["color"]) == (f"env_{env}", project, "")
    assert client.environments_list(project_id=project) == [made]
    assert {"default", env} <= set(names(client))
    refused(409, "exists", client.environments_create, {"name": env})

    changed = client.environments_update(made["id"], {"name": env, "color": "#ff0000"})
    assert changed == made | {"color": "#ff0000", "updated_at": changed["updated_at"]}
    refused(400, "cannot be renamed", client.environments_update, made["id"], {"name": "other"})
    found = rpc.environments.get(v1.GetEnvironmentRequest(id=made["id"]))
    assert (found.id, found.name, found.api_key) == (made["id"], env, "")

    assert client.environments_delete(made["id"]) == {"status": "deleted", "kept": []}
    assert env not in names(client)
    refused(404, env, client.environments_delete, made["id"])
    refused(412, "default", client.environments_delete, "env_default")


def test_the_methods_work_on_the_same_records(http, client, env):
    made = http.post(f"{SERVICE}/CreateEnvironment", json={"name": env}).json()
    assert made.keys() == {"id", "name", "createdAt", "updatedAt"}
    assert made in http.post(f"{SERVICE}/ListEnvironments", json={}).json()["environments"]
    assert env in names(client, project_id="proj_default")
    given = {"id": made["id"]}
    assert http.post(f"{SERVICE}/DeleteEnvironment", json=given).json() == {"success": True}
    assert http.post(f"{SERVICE}/GetEnvironment", json=given).json()["code"] == "not_found"


@pytest.mark.parametrize("kind", ["keys", "functions", "secrets"])
def test_a_deletion_neither_destroys_data_nor_keeps_it_unasked(client, http, endpoint, env, kind):
    client.environments_create({"name": env, "color": "red"})
    with FloClient(endpoint, namespace=env) as flo:
        write, read = {
            "keys": (lambda: flo.kv.put("a", b"1"), lambda: flo.kv.get("a")),
            "functions": (
                lambda: call(http, "RegisterFunction", id="f"),
                lambda: call(http, "GetFunction", id="f"),
            ),
            "secrets": (
                lambda: http.post("/api/v1/secrets", json={"name": "S", "value": "v"}),
                lambda: http.get("/api/v1/secrets").json(),
            ),
        }[kind]
        write()
        refused(412, f"still has .*{kind}.*keep_data=true", client.environments_delete, env)
        assert "red" in [e["color"] for e in client.environments_list() if e["name"] == env]
        answer = http.delete(f"/api/v1/environments/{env}", params={"keep_data": "true"}).json()
        assert kind in " ".join(answer["kept"])
        assert read()
    assert client.environments_create({"name": env})["color"] == ""


def test_a_namespace_is_an_environment_without_a_record(client, endpoint, env, monkeypatch):
    monkeypatch.setattr(contents, "NAMESPACES_MAX", 3)
    used = [f"{env}-{n}" for n in range(8)]
    for name in (*used, f"{env} no name"):
        with FloClient(endpoint, namespace=name) as flo:
            flo.kv.put("a", b"1")
    assert [each for each in names(client) if each.startswith(env)] == used
    assert client.environments_update(used[0], {"color": "blue"})["color"] == "blue"
    refused(404, "no record and no data", client.environments_update, env, {"color": "blue"})


def test_of_racing_creations_one_wins(url, env, monkeypatch):
    """Without its turns, one engine has the conflicts of several."""

    def create(name):
        try:
            return ironflow.IronflowClient(url).projects_create({"name": name})["name"]
        except ironflow.IronflowError as error:
            return error.status_code

    create(f"{env}-first")  # The engine has its registry now.
    monkeypatch.setattr(
        records.ProjectRegistry, "_turn", property(lambda _: nullcontext()), raising=False
    )
    with ThreadPoolExecutor(8) as pool:
        outcomes = list(pool.map(create, [env, f"{env}-2"] * 4))
    assert sorted(map(str, outcomes)) == [*["409"] * 6, env, f"{env}-2"]


def test_records_have_a_limit(client, env, monkeypatch):
    made = client.projects_create({"name": env})
    monkeypatch.setattr(records, "RECORDS_MAX", len(client.projects_list()))
    refused(412, "limit", client.projects_create, {"name": f"{env}-2"})
    assert client.projects_update(made["id"], {"description": "a"})["description"] == "a"


@pytest.mark.parametrize(
    ("kind", "body", "status", "words"),
    [
        ("environments", {}, 400, "use 1 to 63"),
        ("environments", {"name": "a b"}, 400, "use 1 to 63"),
        ("environments", {"name": "@ironflow"}, 400, "use 1 to 63"),
        ("environments", {"name": "flo.engine"}, 400, "the engine's"),
        ("environments", {"name": "env_a"}, 400, "reserved for ids"),
        ("environments", {"name": "default"}, 409, "exists"),
        ("environments", {"name": "a", "color": "x" * 65}, 400, "at most 64"),
        ("environments", {"name": "a", "project_id": "proj_none"}, 404, "no project"),
        ("environments", {"name": "a", "project_id": "a", "projectId": "b"}, 400, "differ"),
        ("projects", {"name": " "}, 400, "needs a name"),
        ("projects", {"name": 1}, 400, "must be text"),
        ("projects", {"name": "a\0"}, 400, "control characters"),
        ("projects", {"name": "a", "description": "x" * 1025}, 400, "at most 1024"),
    ],
)
def test_mistakes(client, kind, body, status, words):
    refused(status, words, getattr(client, f"{kind}_create"), body)


def test_records_come_back_from_an_export(tmp_path):
    def flo(node, command):
        done = CliRunner().invoke(main, [command, str(tmp_path / "all"), "--host", node.endpoint])
        assert done.exit_code == 0, done.output

    with running_node(tmp_path / "old", partition_count=1) as node:
        client = ironflow.IronflowClient(node.url, timeout=TIMEOUT_S)
        project = client.projects_create({"name": "shop"})
        made = client.environments_create({"name": "shop", "project_id": project["id"]})
        flo(node, "export")
    with running_node(tmp_path / "new", partition_count=3) as node:
        flo(node, "import")
        client = ironflow.IronflowClient(node.url, timeout=TIMEOUT_S)
        assert project in client.projects_list()
        assert client.environments_list(project_id=project["id"]) == [made]
