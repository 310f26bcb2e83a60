"""Posts to endpoints, within limits of time and size. Only this module knows the HTTP client."""

import asyncio
import json
import os
import socket
import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from math import ceil
from urllib.parse import urlsplit

import aiohttp

from flo._util.retry_after import date_of
from flo.exceptions import ValidationError
from flo.functions._store.endpoints import check_url, is_link_local
from flo.functions._store.push import SIGNING_KEY

ANSWER_BYTES_MAX = 8 << 20
"""Also after it is inflated."""
CONNECT_S = 10.0
RETRY_AFTER_S_MAX = 3600
_ERROR_BYTES_MAX = 16 << 10
_IDLE_S = 1.0
"""Less than servers keep an idle connection: a call on one that they are closing would fail."""
_SET_KEY = f"`flo secret set {SIGNING_KEY}`"


class CallError(Exception):
    """The endpoint has not served the task. The text continues after "the endpoint <URL>"."""

    def __init__(self, text: str, retry_after_ms: int | None = None) -> None:
        super().__init__(text)
        self.retry_after_ms = retry_after_ms


class EndpointClient:
    def __init__(self) -> None:
        connector = aiohttp.TCPConnector(
            limit=0, keepalive_timeout=_IDLE_S, socket_factory=new_socket
        )
        self._session = aiohttp.ClientSession(
            connector=connector,
            timeout=aiohttp.ClientTimeout(total=None, connect=CONNECT_S),
            cookie_jar=aiohttp.DummyCookieJar(),
            trust_env=False,
            headers={
                "content-type": "application/json",
                "accept-encoding": "gzip",
                "user-agent": "flo",
            },
        )

    async def close(self) -> None:
        await self._session.close()

    async def post(
        self, url: str, body: bytes, signature: Mapping[str, str], timeout_ms: int
    ) -> bytes:
        """Returns the body of a successful answer. Raises CallError."""
        try:
            check_url(url)  # An import stores any.
            async with (
                asyncio.timeout(timeout_ms / 1000),
                self._session.post(
                    url, data=body, headers=signature, allow_redirects=False
                ) as answer,
            ):
                is_good = 200 <= answer.status < 300
                data = await _read(answer, ANSWER_BYTES_MAX if is_good else _ERROR_BYTES_MAX)
        except (aiohttp.ClientError, OSError, ValueError, ValidationError) as error:
            raise CallError(_failure(error, timeout_ms)) from None
        if not is_good:
            pause_ms = retry_after_ms(answer.headers.get("retry-after", ""), time.time())
            raise CallError(_refusal(answer, data or b"", is_signed=bool(signature)), pause_ms)
        if data is None:
            raise CallError(
                f"answered with more than {ANSWER_BYTES_MAX} bytes: store large results elsewhere,"
                " and return their keys"
            )
        return data


def new_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """Sees the very address that is connected to, so a name cannot change after the check."""
    family, kind, protocol, _, (host, *_) = address
    if is_link_local(str(host)):
        raise PermissionError(f"{host} is a link-local address, which the engine never calls")
    return socket.socket(family, kind, protocol)


def shown(url: str) -> str:
    """Without the query, which may hold a token."""
    return url.partition("?")[0].partition("#")[0][:200]


def retry_after_ms(header: str, now_s: float) -> int | None:
    """The pause that a header `Retry-After` asks for, in seconds or by a date. None for none."""
    seconds = 0.0
    with suppress(ValueError, OverflowError):
        if header.isdecimal():
            seconds = float(header)
        elif date := date_of(header):
            seconds = date.timestamp() - now_s
    return ceil(1000 * min(seconds, RETRY_AFTER_S_MAX)) if seconds > 0 else None


async def _read(answer: aiohttp.ClientResponse, bytes_max: int) -> bytes | None:
    """None if there is more."""
    data = bytearray()
    async for chunk in answer.content.iter_any():
        data += chunk
        if len(data) > bytes_max:
            answer.close()
            return None
    return bytes(data)


def _failure(error: Exception, timeout_ms: int) -> str:
    if isinstance(error, aiohttp.ConnectionTimeoutError):
        return f"accepted no connection within {CONNECT_S:g} s: check the URL and the firewall"
    if isinstance(error, TimeoutError):
        return f"did not answer within {timeout_ms / 1000:g} s: increase the function's timeout"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        why = getattr(error.certificate_error, "verify_message", "")
        return f"has a certificate that this node does not trust ({why}): see SSL_CERT_FILE"
    if isinstance(error, aiohttp.ClientConnectorError):
        cause = error.os_error
        is_plain = not isinstance(cause, ssl.SSLError | socket.gaierror) and (cause.errno or 0) > 0
        why = os.strerror(cause.errno or 0) if is_plain else str(cause)
        return (
            f"cannot be reached ({why:.200}): check that it is running and reachable from the nodes"
        )
    if isinstance(error, ValueError | ValidationError):
        return "has an invalid or disallowed URL: register the function again with another URL"
    # Not the error's text, which has the URL or what the other side has sent.
    return f"closed the connection early, or does not speak HTTP ({type(error).__name__})"


def _refusal(answer: aiohttp.ClientResponse, body: bytes, *, is_signed: bool) -> str:
    text = f"answered {answer.status}"
    if said := _message(body):
        text += f" ({said})"
    if answer.status == 401:
        if is_signed:
            return f"{text}: the endpoint's signing key must match the one stored with {_SET_KEY}"
        return f"{text}, and calls are unsigned: store the endpoint's signing key with {_SET_KEY}"
    if 300 <= answer.status < 400:
        with suppress(ValueError):
            goal = shown(urlsplit(answer.headers.get("location", "")).geturl())
            text += f" and redirects to {goal!r}"
        return f"{text}: the engine follows no redirect, so register the final URL"
    return text


def _message(body: bytes) -> str:
    """What an endpoint of either dialect says about its refusal. Other pages are not quoted."""
    with suppress(ValueError, RecursionError, TypeError, KeyError):
        error = json.loads(body)["error"]
        return f"{error['code']!s:.60}: {error['message']!s:.300}"
    return ""
