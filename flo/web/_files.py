"""Serves the console's files."""

from functools import cache
from hashlib import blake2b
from pathlib import Path

from flo.web._answers import NO_STORE, BufferedHttpResponse, not_found
from flo.web._conditions import matches
from flo.web._inputs import REQUIRED, Field, NameInput
from flo.web._route import NO_KEY, Request, Routes

FOLDER = Path(__file__).with_name("console")
POLICY = b"default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'"
_TYPES = {
    ".html": b"text/html; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".mjs": b"text/javascript; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".svg": b"image/svg+xml",
    ".txt": b"text/plain; charset=utf-8",
}

routes = Routes("Console", Field("key", NameInput(), "The file's path.", REQUIRED))


@routes.add("GET /", "Returns the web console.", is_local=True, right=NO_KEY)
async def index(request: Request) -> BufferedHttpResponse:
    return _answer(request, "index.html")


@routes.add(
    "GET /console/{key}", "Returns a static file of the web console.", is_local=True, right=NO_KEY
)
async def file(request: Request) -> BufferedHttpResponse:
    return _answer(request, request.names[0])


@routes.add("GET /docs", "Opens the API reference in the web console.", is_local=True, right=NO_KEY)
async def docs(_: Request) -> BufferedHttpResponse:
    return BufferedHttpResponse(307, [(b"location", b"./#/docs"), NO_STORE])


@cache
def _files() -> dict[str, tuple[bytes, bytes, bytes]]:
    """Type, tag and content by name. They are read once, so that they belong to one release."""
    found: dict[str, tuple[bytes, bytes, bytes]] = {}
    for path in FOLDER.rglob("*"):
        if path.suffix in _TYPES and path.is_file():
            content = path.read_bytes()
            tag = f'"{blake2b(content, digest_size=12).hexdigest()}"'.encode()
            found[path.relative_to(FOLDER).as_posix()] = _TYPES[path.suffix], tag, content
    return found


def _answer(request: Request, name: str) -> BufferedHttpResponse:
    if name not in _files():
        raise not_found("file", name)
    kind, tag, content = _files()[name]
    headers = [
        (b"etag", tag),
        (b"cache-control", b"no-cache"),
        (b"content-security-policy", POLICY),
    ]
    if matches(request.headers.get(b"if-none-match", b""), tag):
        return BufferedHttpResponse(304, headers)
    return BufferedHttpResponse(200, [(b"content-type", kind), *headers], content)
