"""Checks the tags that programs give, and puts them into the headers of a run."""

import re
from collections.abc import Iterable, Mapping
from itertools import islice

from flo._validation.names import encode_text
from flo.exceptions import ValidationError
from flo.wire.messages.run import Headers, bytes_of_origin
from flo.wire.messages.run_tags import TAG_BYTES_MAX, TAGS_HEADER, TAGS_MAX
from flo.wire.run_terms import HEADERS_BYTES_MAX, HEADERS_MAX

_FORBIDDEN = re.compile(r"[\x00-\x1f\x7f,]|^\s|\s$")
"""Commas separate the tags in a URL, and the console trims what is typed."""


def tags_of(tags: Iterable[str] | None) -> tuple[bytes, ...]:
    """Sorted, and each once. A string is one tag. Raises ValidationError."""
    if tags is None:
        return ()
    if isinstance(tags, Mapping | bytes) or not isinstance(tags, Iterable):
        raise ValidationError(
            f'invalid tags {tags!r:.80}: expected a list of strings, such as ["tenant=acme"]'
        )
    given = [tags] if isinstance(tags, str) else list(islice(tags, TAGS_MAX + 1))
    if len(given) > TAGS_MAX:
        raise ValidationError(f"too many tags: at most {TAGS_MAX} allowed")
    return tuple(sorted({_checked(each) for each in given}))


def _checked(tag: object) -> bytes:
    if not isinstance(tag, str):
        raise ValidationError(f'invalid tag {tag!r:.80}: expected a string, such as "tenant=acme"')
    encoded = encode_text(tag, "tag")
    if not 1 <= len(encoded) <= TAG_BYTES_MAX:
        raise ValidationError(
            f"tag of {len(encoded)} bytes: must be 1 to {TAG_BYTES_MAX} bytes long"
        )
    if _FORBIDDEN.search(tag):
        raise ValidationError(
            f"invalid tag {tag!r}: remove commas, control characters, and spaces at either end"
        )
    return encoded


def decode_tags(tags: tuple[bytes, ...]) -> tuple[str, ...]:
    return tuple([each.decode(errors="replace") for each in tags])


def with_tags(headers: Headers, tags: tuple[bytes, ...]) -> Headers:
    """The headers with these tags. Large baggage of a trace gives way to them."""
    if not tags:
        return headers
    own = (TAGS_HEADER, b"\n".join(tags))
    found = (*[each for each in headers if each[0] != TAGS_HEADER], own)
    if len(found) > HEADERS_MAX or bytes_of_origin((b"", found)) > HEADERS_BYTES_MAX:
        return (*[each for each in headers if each[0] == b"traceparent"], own)
    return found
