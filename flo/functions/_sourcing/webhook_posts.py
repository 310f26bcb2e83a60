"""What a provider has posted: its data, and the values that paths name in it."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import parse_qs

from flo.exceptions import ValidationError
from flo.functions._store.plain_json import load

BODY_BYTES_MAX = 1 << 20
FORM_FIELDS_MAX = 1000
HEADER_NAME = r"[A-Za-z0-9!#$%&'*+.^_`|~-]+"

_FORM = "application/x-www-form-urlencoded"
_PATH = re.compile(rf"header:{HEADER_NAME}|body:[^.]+(\.[^.]+)*")


class UnsupportedBodyError(ValidationError):
    """HTTP answers it with 415."""


class WebhookRequest(NamedTuple):
    headers: Mapping[str, str]
    """With names in lower case."""
    body: bytes
    data: object = None
    flaw: ValidationError | None = None
    """Why the body has no data. A sender hears that only once its signature holds."""

    @classmethod
    def of(cls, headers: Mapping[str, str], body: bytes) -> "WebhookRequest":
        kind = headers.get("content-type", "").partition(";")[0].strip().lower()
        try:
            return cls(headers, body, _data_of(kind, body))
        except ValidationError as flaw:
            return cls(headers, body, None, flaw)

    def text_at(self, path: str) -> str:
        """Empty unless there is text or a whole number."""
        place, _, names = path.partition(":")
        if place == "header":
            text = self.headers.get(names.lower(), "").strip()
            return text.encode(errors="backslashreplace").decode()
        value = self.data
        for name in names.split("."):
            if isinstance(value, list) and name.isascii() and name.isdigit():
                value = value[int(name)] if int(name) < len(value) else None
            else:
                value = value.get(name) if isinstance(value, dict) else None
        text = str(value) if type(value) in (str, int) else ""
        return text.encode(errors="backslashreplace").decode()


def check_path(what: str, path: str) -> None:
    """Raises ValidationError."""
    if path and not _PATH.fullmatch(path):
        raise ValidationError(
            f'invalid {what} {path!r:.80}: expected a path such as "header:X-Event" or '
            '"body:data.id"'
        )


def _data_of(kind: str, body: bytes) -> object:
    """The body decides before its type: providers label JSON as text, and curl as a form."""
    first = body.lstrip()[:1]
    if not first:
        return {}
    if first in (b"{", b"[") or kind.endswith(("/json", "+json")):
        return load(body)
    if kind == _FORM:
        return _form(body)
    raise UnsupportedBodyError(
        f"the webhook body is neither JSON nor a form (content type {kind!r:.80}): configure the "
        f"provider to send application/json or {_FORM}"
    )


def _form(body: bytes) -> object:
    try:
        fields = parse_qs(
            body.decode(), keep_blank_values=True, errors="strict", max_num_fields=FORM_FIELDS_MAX
        )
    except UnicodeDecodeError:
        raise ValidationError(
            "the form data is not valid UTF-8: configure the webhook provider to send UTF-8"
        ) from None
    except ValueError:
        raise ValidationError(
            f"the form has more than {FORM_FIELDS_MAX} fields: send JSON"
        ) from None
    if list(fields) == ["payload"] and len(fields["payload"]) == 1:  # As GitHub and Slack send it.
        with suppress(ValidationError):
            return load(fields["payload"][0].encode())
    return {name: values if values[1:] else values[0] for name, values in fields.items()}
