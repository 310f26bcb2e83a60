"""The heads of HTTP responses, and the responses that the server gives without the application."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Final

STATUS_LINES: Final = {
    each.value: f"HTTP/1.1 {each.value} {each.phrase}\r\n".encode() for each in HTTPStatus
}
CONTINUE: Final = STATUS_LINES[100] + b"\r\n"


def problem(status: int, code: str, detail: str, *, ran: str = "no", more: bytes = b"") -> bytes:
    """A whole response in the form of `flo.web`, after which the connection is closed. `more` are
    further header lines."""
    title = HTTPStatus(status).phrase
    document = {"status": status, "title": title, "code": code, "ran": ran, "detail": detail}
    body = json.dumps(document).encode() + b"\n"
    return b"".join(
        [
            STATUS_LINES[status],
            b"content-type: application/problem+json\r\nx-content-type-options: nosniff\r\n",
            b"cross-origin-resource-policy: same-origin\r\n",
            b"retry-after: 1\r\n" if status == 503 or status == 429 else b"",
            b'www-authenticate: Bearer realm="flo"\r\n' if status == 401 else b"",
            more,
            b"content-length: %d\r\nconnection: close\r\n\r\n" % len(body),
            body,
        ]
    )
