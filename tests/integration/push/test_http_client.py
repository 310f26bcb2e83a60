"""What the engine makes of servers that do not answer as an endpoint should."""

import asyncio
import gzip
import subprocess

import pytest
from starlette.responses import JSONResponse, RedirectResponse, Response

from cluster.engine.push.http_client import ANSWER_BYTES_MAX, CallError, EndpointClient
from tests.integration.push.kit import Port, answering
from tests.support.prerequisites import require_program


@pytest.fixture
async def post():
    poster = EndpointClient()
    yield lambda url, timeout_ms=60_000: poster.post(url, b"{}", {}, timeout_ms)
    await poster.close()


async def test_a_redirect_is_not_followed_and_no_proxy_or_cookie_is_used(post, port, monkeypatch):
    seen = []

    async def handle(request):
        seen.append((request.url.path, request.headers.get("cookie")))
        return RedirectResponse("/other?token=1", headers={"set-cookie": "a=b"})

    proxy = Port()
    monkeypatch.setenv("http_proxy", proxy.url)
    monkeypatch.setenv("no_proxy", "")
    with proxy.socket:
        async with port.serving(answering(handle)) as url:
            for _ in range(2):
                with pytest.raises(CallError, match=r"307 and redirects to '/other': .* final URL"):
                    await post(url)
    assert seen == [("/", None)] * 2


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
async def test_an_answer_is_bounded(post, port, encoding):
    async def handle(request):
        body = bytes(int(request.query_params["bytes"]))
        body = gzip.compress(body, 1) if encoding == "gzip" else body
        return Response(body, headers={"content-encoding": encoding})

    async with port.serving(answering(handle)) as url:
        assert len(await post(f"{url}?bytes={ANSWER_BYTES_MAX}")) == ANSWER_BYTES_MAX
        with pytest.raises(CallError, match=f"more than {ANSWER_BYTES_MAX} bytes"):
            await post(f"{url}?bytes={ANSWER_BYTES_MAX + 1}")


async def test_an_answer_that_never_ends_is_cut_off(post, port):
    async def application(_scope, _receive, send):
        await send({"type": "http.response.start", "status": 200})
        while True:
            await send({"type": "http.response.body", "body": b" ", "more_body": True})
            await asyncio.sleep(0.01)

    async with port.serving(application) as url:
        with pytest.raises(CallError, match=r"did not answer within 0\.1 s"):
            await post(url, 100)


async def test_only_the_error_of_an_endpoint_is_quoted(post, port):
    async def handle(request):
        if request.url.path == "/page":
            return Response("a page of another program", 500)
        return JSONResponse({"error": {"code": "CODE", "message": "words"}}, 404)

    async with port.serving(answering(handle)) as url:
        with pytest.raises(CallError, match=r"^answered 500$"):
            await post(f"{url}/page")
        with pytest.raises(CallError, match=r"^answered 404 \(CODE: words\)$"):
            await post(url)


async def test_a_server_of_another_protocol_is_an_error(post, port):
    async def greet(reader, writer):
        await reader.readuntil(b"{}")
        writer.write(b"-ERR unknown command\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(greet, sock=port.socket):
        with pytest.raises(CallError, match="does not speak HTTP"):
            await post(port.url)


async def test_a_certificate_is_verified(post, port, tmp_path):
    require_program("openssl")
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -keyout key -out cert"
    await asyncio.to_thread(
        subprocess.run, command.split(), cwd=tmp_path, check=True, capture_output=True
    )
    files = {"ssl_keyfile": tmp_path / "key", "ssl_certfile": tmp_path / "cert"}
    async with port.serving(Response(), **files) as url:
        with pytest.raises(CallError, match=r"certificate that this node does not trust \(self"):
            await post(url.replace("http", "https"))
