"""Checks the names, times and labels that programs give."""

import json
from collections.abc import Mapping

from flo._util.durations import rounded
from flo._validation.checks import number_of
from flo._validation.names import encode_text
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.wire.errors import ProtocolError
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages.engine_terms import MARK
from flo.wire.messages.labels import wanted_labels
from flo.wire.messages.run import Headers
from flo.wire.messages.run_ids import parse_id
from flo.wire.run_terms import HEADERS_BYTES_MAX, HEADERS_MAX, NAME_BYTES_MAX

_BACKOFF_MAX_MS = 60_000


def name_of(what: str, name: str) -> bytes:
    encoded = encode_text(name, what)
    if not 1 <= len(encoded) <= NAME_BYTES_MAX:
        raise ValidationError(
            f"{what} of {len(encoded)} bytes: must be 1 to {NAME_BYTES_MAX} bytes long"
        )
    if 0 in encoded:
        raise ValidationError(f"{what} contains a NUL byte")
    return encoded


def id_of(text: object) -> bytes:
    run = parse_id(text) if isinstance(text, str) else None
    if run is None:
        raise ValidationError(
            f"{text!r:.80} is not a run id: expected `r` followed by 26 letters and digits"
        )
    return run


def span_ms(name: str, duration: Duration, least_ms: int = 0) -> int:
    """A duration in milliseconds; a number is seconds."""
    ms = number_of(name, duration, "s") * 1000
    if not least_ms <= ms <= TTL_MS_MAX:
        raise ValidationError(
            f"{name} of {duration!r}: must be {least_ms / 1000:g} to {TTL_MS_MAX // 1000} seconds"
        )
    return rounded(ms)


def backoff_ms(backoff: Duration | tuple[Duration, Duration]) -> tuple[int, int]:
    """The first and the longest pause."""
    if not isinstance(backoff, tuple):
        first_ms = span_ms("backoff", backoff)
        return first_ms, max(first_ms, _BACKOFF_MAX_MS)
    if len(backoff) != 2:
        raise ValidationError(
            f"backoff of {backoff!r}: expected a duration, or a pair (initial delay, maximum delay)"
        )
    first_ms = span_ms("backoff", backoff[0])
    return first_ms, span_ms("longest backoff", backoff[1], first_ms)


def headers_of(headers: Mapping[str, str]) -> Headers:
    if not isinstance(headers, Mapping):
        raise ValidationError(
            f'invalid headers {headers!r:.80}: expected a dict, such as {{"tenant": "a"}}'
        )
    if len(headers) > HEADERS_MAX:
        raise ValidationError(f"got {len(headers)} headers: at most {HEADERS_MAX} allowed")
    found = tuple(
        (name_of("header name", name), encode_text(value, f"header {name!r}"))
        for name, value in headers.items()
    )
    size = sum(len(name) + len(value) for name, value in found)
    if size > HEADERS_BYTES_MAX:
        raise ValidationError(
            f"headers of {size} bytes: at most {HEADERS_BYTES_MAX} allowed. Put larger data into "
            "the input"
        )
    return found


def decode_headers(headers: Headers) -> dict[str, str]:
    return {
        name.decode(errors="replace"): value.decode(errors="replace") for name, value in headers
    }


def labels_of(labels: Mapping[str, object] | None, most: int) -> tuple[bytes, ...]:
    if labels is None:
        return ()
    if not isinstance(labels, Mapping):
        raise ValidationError(
            f'invalid labels {labels!r}: expected a dict, such as {{"gpu": True}}'
        )
    if len(labels) > most:
        raise ValidationError(f"got {len(labels)} labels: at most {most} allowed")
    try:
        documents = [json.dumps({key: value}).encode() for key, value in labels.items()]
        found = tuple(sorted(label for each in documents for label in wanted_labels(each)))
    except ProtocolError as error:
        raise ValidationError(f"labels: {error.refusal.message}") from None
    except (TypeError, ValueError) as error:
        raise ValidationError(f"labels: {error}") from None
    if any(each.startswith(MARK) for each in found):
        raise ValidationError("labels that begin with @flo. are reserved: use another name")
    return found
