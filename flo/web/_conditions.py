"""Versions as entity tags."""

import re

from flo.web._answers import malformed, shown
from flo.wire.limits import U64_MAX

_VERSION = re.compile(rb'"([1-9][0-9]{0,19})"')


def tag_of(version: int) -> bytes:
    return b'"%d"' % version


def version_in(header: bytes) -> int:
    """The version in the If-Match of a write. Raises ProblemError."""
    found = _VERSION.fullmatch(header.strip())
    if found is None or int(found[1]) > U64_MAX:
        raise malformed(f'If-Match of {shown(header)}: give one version in quotes, as "7", or *')
    return int(found[1])


def matches(header: bytes, tag: bytes, *, weakly: bool = True) -> bool:
    """Whether the list of tags in a header has this one. Proxies that compress make tags weak."""
    tags = (each.strip() for each in header.split(b","))
    return any(each in (tag, b"*") or (weakly and each == b"W/" + tag) for each in tags)
