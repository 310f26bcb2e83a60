"""What is served, what answers 501, and the page that says so."""

import inspect
import re
from importlib import import_module
from pathlib import Path

import ironflow
import pytest
from ironflow.rpc import v1

from flo.engine.ironflow import catalog
from flo.engine.ironflow.calls import Rpc, ServerStream
from flo.engine.ironflow.routes import ROUTES
from flo.engine.ironflow.routing import Router
from flo.engine.ironflow.schema import METHODS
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
    assert all(each.method in METHODS for each in ROUTES if isinstance(each, Rpc | ServerStream))


@pytest.mark.row(263)
def test_each_call_without_a_handler_answers_501_with_its_name(http):
    for call, area in catalog.missing(ROUTES).items():
        verb, _, path = call.replace("*", "GET", 1).partition(" ")
        if path:
            answer = http.request(verb, re.sub(r"\{.*?\}", "x", path))
        else:
            streaming = {"content-type": "application/connect+json"}
            answer = http.post(f"/ironflow.v1.{call}", headers=streaming)
        assert (answer.status_code, answer.json()["code"]) == (501, "unimplemented"), call
        assert f"{path or call} ({area.name})" in answer.json()["message"]


def test_the_sdk_tells_what_is_not_served(client, rpc):
    with pytest.raises(ironflow.IronflowError, match="/api/v1/orgs") as caught:
        client.orgs_get("a")
    assert (caught.value.status_code, caught.value.retryable) == (501, False)
    for name, call in {
        "GetProjection": lambda: rpc.projections.get(v1.GetProjectionRequest()),
        "JoinConsumerGroup": lambda: [
            *rpc.pubsub.join_consumer_group(v1.JoinConsumerGroupRequest())
        ],
    }.items():
        with pytest.raises(ironflow.IronflowRPCError, match=name) as caught:
            call()
        assert caught.value.code == "unimplemented"


@pytest.mark.parametrize(
    ("verb", "path", "status"),
    [
        ("GET", "/", 404),
        ("GET", "/api/v1/filesystem", 404),
        ("POST", "/ironflow.v1.IronflowService/Nothing", 404),
        ("GET", "/ironflow.v1.IronflowService/Health", 405),
        ("DELETE", "/health", 405),
        ("GET", "/api/v1/config/a/watch", 426),
        ("GET", "/api/v1/events/schemas", 501),
        ("GET", "/api/v1/config/%ff", 400),
        ("GET", "/health?a=%ff", 400),
    ],
)
def test_other_requests(http, verb, path, status):
    assert http.request(verb, path).status_code == status
