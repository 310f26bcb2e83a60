"""Versions as entity tags."""

from typing import cast

from flo.web._inputs import Field, RegexInput

_ONE_VERSION = RegexInput(r'\*|"[1-9][0-9]{0,18}"', 'one version in quotes, such as "7", or *', 21)
IF_MATCH = Field(
    "If-Match",
    _ONE_VERSION,
    'Requires the key to be at this version, such as "7"; * matches any version.',
)


def tag_of(version: int) -> bytes:
    return b'"%d"' % version


def version_in(headers: dict[bytes, bytes]) -> int | None:
    """The version in the If-Match of a write. Raises ProblemError."""
    text = cast(str, _ONE_VERSION.of_text("If-Match", headers.get(b"if-match", b"*").strip()))
    return None if text == "*" else int(text[1:-1])


def matches(header: bytes, tag: bytes, *, weakly: bool = True) -> bool:
    """Whether the list of tags in a header has this one. Proxies that compress make tags weak."""
    tags = (each.strip() for each in header.split(b","))
    return any(each in (tag, b"*") or (weakly and each == b"W/" + tag) for each in tags)
