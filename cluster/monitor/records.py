"""The names and dead letters of stored functions, queues and groups, for metrics and findings."""

from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.primitives.group import dead_letters
from cluster.primitives.objects import name_of_id, object_key
from cluster.primitives.runs.functions import function_key
from cluster.primitives.stream.reads import find_stream
from cluster.primitives.stream.rows import GROUP_KIND, records_prefix

if TYPE_CHECKING:
    from cluster.primitives.group.rows import Group
    from cluster.state.store import ReadTransaction

FUNCTION_KIND: Final = function_key(b"", b"")[1:2]
_COUNTED_MAX: Final = 256

Name: TypeAlias = tuple[bytes, bytes]
"""A namespace and a name in it."""


def names_in(full: bytes) -> Name:
    """The namespace and the name in an `object_key`."""
    namespace, _, name = full[2:].partition(b"\x00")
    return namespace, name


def function_in(full: bytes) -> Name:
    """The namespace and the name in a `function_key`."""
    namespace, name = names_in(full)
    return namespace, name[1:]


def names_of_group(
    txn: "ReadTransaction", full: bytes, group: "Group"
) -> tuple[bytes, bytes, bytes] | None:
    """Namespace, stream and group; None if the stream is deleted, and its groups go soon."""
    stream = name_of_id(txn, group.stream_id)
    if stream is None:
        return None
    namespace, name = names_in(stream)
    head = object_key(GROUP_KIND, records_prefix(group.stream_id), b"")
    return namespace, name, full[len(head) :]


def dead_letters_of(
    txn: "ReadTransaction", names: tuple[bytes, bytes, bytes], group: "Group", now_ms: int
) -> int:
    """Those whose records are still in the stream. A number above `_COUNTED_MAX` may include
    some that were deleted, or trimmed since the group was last used."""
    stream = find_stream(txn, names[0], names[1], now_ms) if group.letters else None
    return 0 if stream is None else dead_letters.count(txn, stream, group, _COUNTED_MAX)
