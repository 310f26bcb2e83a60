"""Routes about the node and the cluster, the console's files, and what every route refuses."""

import socket

import pytest

from flo._version import __version__
from flo.web._files import FOLDER
from tests.support.waiting import until_sync
from tests.web.support import DOCUMENT, ok, refused


def test_health_readiness_and_status(api, sdk, flo_namespace):
    assert ok(api.get("/health"))["version"] == __version__
    until_sync(lambda: api.get("/ready").json() == {"status": "ready", "issues": []})
    status = ok(api.get("/v1/cluster"))
    assert (status["hosted"], len(status["nodes"])) == (True, 3)
    assert "flo_" in api.get("/metrics").text
    assert api.get("/metrics", headers={"Accept": "application/openmetrics-text"}).text.endswith(
        "# EOF\n"
    )
    assert list(ok(api.get("/v1/rates"))) == ["samples"]
    sdk.kv.put("a", b"")
    names = [each["namespace"] for each in ok(api.get("/v1/namespaces"))["namespaces"]]
    assert flo_namespace in names
    assert ok(api.get("/openapi.json")) == DOCUMENT


def test_a_client_is_ended(api):
    with socket.create_connection((api.base_url.host, api.base_url.port), 60) as connection:
        address = "{}:{}".format(*connection.getsockname())

        def listed():
            return [it for it in ok(api.get("/v1/clients"))["clients"] if it["address"] == address]

        number = until_sync(listed)[0]["id"]
        ok(api.delete(f"/v1/clients/{number}"))
        try:
            assert connection.recv(1) == b""
        except ConnectionResetError:
            assert not listed()
    refused(api.delete("/v1/clients/999999999"), 404)


def test_the_files_of_the_console(api):
    page = api.get("/")
    assert page.content == (FOLDER / "index.html").read_bytes()
    assert page.headers["content-type"] == "text/html; charset=utf-8"
    assert page.headers["content-security-policy"].startswith("default-src 'self'; frame-ancestors")
    assert api.get("/", headers={"If-None-Match": page.headers["etag"]}).status_code == 304
    for suffix, kind in (("js", "text/javascript"), ("css", "text/css"), ("svg", "image/svg+xml")):
        path = max(FOLDER.rglob(f"*.{suffix}"))
        found = api.get(f"/console/{path.relative_to(FOLDER).as_posix()}")
        assert (found.content, found.headers["content-type"].split(";")[0]) == (
            path.read_bytes(),
            kind,
        )
    assert api.get("/docs").headers["location"] == "./#/docs"
    for name in ("..%2F_app.py", "%2E%2E/__init__.py", "missing.js", "vendor"):
        refused(api.get(f"/console/{name}"), 404)


@pytest.mark.parametrize(
    ("line", "body", "status", "told"),
    [
        ("GET /v1/nothing", b"", 404, "/openapi.json"),
        ("GET /v1/queues/", b"", 404, "no route"),
        ("GET /v1/incr/a", b"", 405, "POST, OPTIONS"),
        ("PUT /v1/kv/a?tll=1s", b"", 400, "'tll'; supported: ttl, if, namespace"),
        ("GET /v1/kv?limit=1&limit=2", b"", 400, "twice"),
        ("GET /v1/kv?limit=0", b"", 400, "1 to 1000"),
        ("GET /v1/kv?limit=1_0", b"", 400, "a whole number"),
        ("GET /v1/kv?values", b"", 400, "true or false"),
        ("GET /v1/kv?namespace=%FF", b"", 400, "not valid text"),
        ("POST /v1/queues/q/dequeue", b'{"count": 5}', 400, "takes no body"),
        ("POST /v1/queues/q/ack", b'{"seq": 1}', 400, "'seq'; supported: seqs"),
        ("POST /v1/queues/q/ack", b"{}", 400, "seqs is missing"),
        ("POST /v1/queues/q/ack", b'{"seqs": [true]}', 400, "True for seqs[0]"),
        ("POST /v1/queues/q/ack", b'{"seqs": [NaN]}', 400, "NaN is not allowed in JSON"),
        ("POST /v1/mget", b"", 400, "not valid JSON"),
        ("POST /v1/mget", b"[]", 400, "an object with keys"),
        ("POST /v1/mget", b'{"keys": ["\xff"]}', 400, "not valid UTF-8 at byte 11"),
        ("POST /v1/mget", b'{"keys": ["\\ud800"]}', 400, "surrogate"),
        pytest.param("POST /v1/mget", b"[" * 100_000, 400, "64 levels", id="deep"),
        pytest.param("POST /v1/mget", b"1" * 100_000, 400, "at most 100", id="long"),
        ("POST /v1/transactions", b'{"operations": [{}]}', 400, "one of put, delete, incr"),
    ],
)
def test_a_refusal_says_what_is_wrong(api, line, body, status, told):
    assert told in refused(api.request(*line.split(), content=body), status)


def test_a_compressed_body_is_not_stored(api):
    refused(api.put("/v1/kv/a", content=b"x", headers={"Content-Encoding": "gzip"}), 415)


def test_leadership_is_handed_over(api):
    def led():
        status = ok(api.get("/v1/cluster"))
        return [row for row in status["partitions"] if row["leader"] == status["node_id"]]

    until_sync(lambda: ok(api.post("/v1/cluster/hand-over")) == {"still_led": []} and not led())
    ok(api.put("/v1/kv/a"))
