"""What is served, what answers 402 or 501, and the page that says so."""

import inspect
import re
from importlib import import_module
from pathlib import Path

import ironflow
import pytest
from ironflow.rpc import v1

from cluster.engine.ironflow import catalog
from cluster.engine.ironflow.calls import BidiStream, ServerStream, UnaryRpc
from cluster.engine.ironflow.http.routing import Router
from cluster.engine.ironflow.routes import ROUTES
from cluster.engine.ironflow.schema import METHODS
from scripts.generate_ironflow_table import PAGE, page

CALLS = [call for area in catalog.AREAS for call in area.calls]


def test_the_page_is_current():
    assert PAGE.read_text() == page(), "run `make generate`"


def test_the_catalog_has_each_method_of_the_sdk_once():
    files = Path(ironflow.__file__).with_name("_gen").glob("*_pb.py")
    theirs = [
        f"{service.name}/{method.name}"
        for file in files
        for service in import_module(f"ironflow._gen.{file.stem}").desc().services
        for method in service.methods
    ]
    assert len(theirs) == 115
    assert sorted(c for c in CALLS if " " not in c) == sorted([*theirs, "IronflowService/RetryRun"])


def test_no_route_of_the_sdk_is_unknown():
    source = inspect.getsource(ironflow.IronflowClient)
    found = re.findall(r'"""(GET|HEAD|POST|PUT|PATCH|DELETE) (/[^\s"]+)', source)
    assert len(found) > 100
    router = Router(ROUTES)
    for verb, path in found:
        assert router.find(verb.replace("HEAD", "GET"), re.sub(r"\{.*?\}", "x", path))


def test_each_route_is_in_the_catalog_once_and_has_its_messages():
    assert len(CALLS) - len(catalog.missing(ROUTES)) == len(ROUTES)
    methods = [
        each.method for each in ROUTES if isinstance(each, UnaryRpc | ServerStream | BidiStream)
    ]
    assert sorted(methods) == sorted(METHODS)


def test_each_call_without_a_handler_answers_with_its_name(http):
    for call, area in catalog.missing(ROUTES).items():
        verb, _, path = call.replace("*", "GET", 1).partition(" ")
        if path:
            answer = http.request(verb, re.sub(r"\{.*?\}", "x", path))
        else:
            streaming = {"content-type": "application/connect+json"}
            answer = http.post(f"/ironflow.v1.{call}", headers=streaming)
        expected = (402, "failed_precondition") if area.instead else (501, "unimplemented")
        assert (answer.status_code, answer.json()["code"]) == expected, call
        assert f"{path or call} ({area.name})" in answer.json()["message"]


def test_the_sdk_tells_what_is_not_served(client, rpc):
    with pytest.raises(ironflow.IronflowError, match="/api/v1/cluster") as caught:
        client.cluster_rotate_token()
    assert (caught.value.status_code, caught.value.retryable) == (501, False)
    with pytest.raises(ironflow.IronflowRPCError, match="ListTools") as caught:
        rpc.agent_tools.list(v1.ListToolsRequest())
    assert caught.value.code == "unimplemented"


def test_calls_of_the_enterprise_edition_answer_402_and_name_the_way_of_flo(client, rpc):
    for call in (
        lambda: client.orgs_create({"name": "a"}),
        client.roles_list,
        lambda: client.request("POST", "/api/v1/roles/a/policies", body={"policy_id": "b"}),
        lambda: client.request("GET", "/api/v1/policies"),
        client.policy_set_list,
        lambda: client.users_delete("a"),
        client.tenants_list,
        client.platform_users_list,
        lambda: client.api_keys_update_roles("a", {"role_ids": ["role_admin"]}),
        lambda: client.api_keys_create({"name": "a", "platform": True}),
        lambda: client.api_keys_list(platform=True),
    ):
        with pytest.raises(ironflow.IronflowError, match="`flo key create") as caught:
            call()
        error = caught.value
        assert (error.status_code, error.code) == (402, "failed_precondition")
        assert not error.retryable
    with pytest.raises(ironflow.IronflowRPCError, match="`flo audit`") as caught:
        rpc.audit.get_auth_trail(v1.GetAuthAuditTrailRequest())
    assert caught.value.code == "failed_precondition"


@pytest.mark.parametrize(
    ("verb", "path", "status"),
    [
        ("GET", "/", 404),
        ("GET", "/api/v1/filesystem", 404),
        ("POST", "/ironflow.v1.IronflowService/Nothing", 404),
        ("GET", "/ironflow.v1.IronflowService/Health", 405),
        ("DELETE", "/health", 405),
        ("GET", "/api/v1/config/a/watch", 426),
        ("GET", "/api/v1/files/a/b", 501),
        ("PATCH", "/api/v1/apikeys/a", 405),
        ("GET", "/api/v1/config/%ff", 400),
        ("GET", "/health?a=%ff", 400),
    ],
)
def test_other_requests(http, verb, path, status):
    assert http.request(verb, path).status_code == status
