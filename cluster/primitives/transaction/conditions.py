"""The kinds of conditions that a commit can have beside the versions of keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.primitives.transaction.ranges import DIGEST_BYTES, refuse_changed
from cluster.state.fields import NAME, Bytes, Number
from flo.wire.messages.kv_ranges import RANGE_KEYS_MAX, RANGE_UNCHANGED

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.state.commands import Result
    from cluster.state.fields import Layout


class ConditionKind(NamedTuple):
    """In a command, a condition is its kind, the commit's namespace, and its fields."""

    layout: Layout
    """From the namespace on."""
    refuse: Callable[..., Result | None]
    """Called with the context and the values of `layout`, before any change. It writes nothing."""


CONDITIONS: Final[dict[int, ConditionKind]] = {
    RANGE_UNCHANGED: ConditionKind(
        (NAME, NAME, Number(0, RANGE_KEYS_MAX), Bytes(DIGEST_BYTES)), refuse_changed
    ),
}
