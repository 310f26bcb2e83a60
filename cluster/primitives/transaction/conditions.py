"""The kinds of conditions that a commit can have beside the versions of keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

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


CONDITIONS: Final[dict[int, ConditionKind]] = {}
