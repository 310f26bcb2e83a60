"""The framing of server-sent events, and following through outages."""

import asyncio
from base64 import b64encode
from collections.abc import AsyncGenerator, Awaitable, Callable

from flo.exceptions import FloError, OverloadedError
from flo.web._answers import SseResponse, problem_of

QUIET_MS = 15_000
"""After this time without an event, a comment keeps proxies awake."""
_PAUSE_S = 0.5
_COMMENT = b":\n\n"


def event(number: object, data: bytes, kind: bytes = b"") -> bytes:
    """One event. Data that it cannot carry unchanged, with CR or no UTF-8, goes as base64."""
    try:
        is_text = "\r" not in data.decode()
    except UnicodeDecodeError:
        is_text = False
    if not is_text:
        kind, data = b"base64", b64encode(data)
    head = b"event: %s\n" % kind if kind else b""
    return b"id: %s\n%sdata: %s\n\n" % (
        str(number).encode(),
        head,
        data.replace(b"\n", b"\ndata: "),
    )


def following(
    fetch: Callable[[int], Awaitable[bytes]],
    first: bytes = b"",
    has_ended: Callable[[], bool] = lambda: False,
) -> SseResponse:
    """Sends `first`, then what `fetch` returns. That waits for at most so many milliseconds."""

    async def chunks() -> AsyncGenerator[bytes, None]:
        if first:
            yield first
        while not has_ended():
            try:
                chunk = await fetch(QUIET_MS)
            except FloError as error:
                if not error.retryable or isinstance(error, OverloadedError):
                    yield b"event: problem\ndata: %s\n" % problem_of(error).answer().body
                    return
                await asyncio.sleep(_PAUSE_S)
                chunk = b""
            yield chunk or _COMMENT

    return SseResponse(chunks())
