"""Decides what a node may delete when a repair lacks disk space.

As in `rules`, the functions read no file, clock or replica. `space_freeing` carries them out.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection


class SpaceAction(Enum):
    KEEP = auto()
    VERIFY = auto()
    """Keep the files, and ask the other voters to verify their states and commit an entry."""
    DELETE = auto()
    ASK_OPERATOR = auto()
    """Keep the files, and let `flo doctor` name the command that deletes them."""


class VoterReport(NamedTuple):
    """What another node reports about its running, voting replica."""

    is_verified: bool
    """All rows of its state were found intact after the check began."""
    configuration_index: int
    voter_count: int
    last_index: int
    applied_index: int
    has_entry: bool
    """It has committed the entry that the request names, and so all earlier ones."""


def verified_majority(
    reports: Collection[VoterReport], applied_index: int = 0
) -> list[VoterReport]:
    """The verified voters of the newest configuration that have applied this entry, if they are a
    majority of all its voters; else none. The asking replica never has a report."""
    newest = max([each.configuration_index for each in reports], default=0)
    voters = [
        each
        for each in reports
        if each.is_verified
        and each.configuration_index == newest
        and each.applied_index >= applied_index
    ]
    return voters if all(2 * len(voters) > each.voter_count for each in voters) else []


def new_entry_index(reports: Collection[VoterReport]) -> int:
    """An index that no log of a verified majority has reached; 0 without such a majority."""
    return max([each.last_index + 1 for each in verified_majority(reports)], default=0)


@dataclass(frozen=True, slots=True, kw_only=True)
class OldFiles:
    """A replica's old state, or files that were set aside."""

    lacking_bytes: int
    """The space that the repair lacks; 0 if space does not block it."""
    freeable_bytes: int
    """The space of all old files on that volume that the repair could use."""
    confirmed: tuple[bool, ...]
    """For each partition in the files: whether a verified majority has committed a new entry."""
    may_have_other_writes: bool
    """Whether they may hold writes that the majority lacks."""


def when_space_lacks(files: OldFiles) -> SpaceAction:
    """Old files may be the last copy, so they stay unless deleting them lets a repair continue,
    and each of their partitions provably works without them."""
    if not 0 < files.lacking_bytes <= files.freeable_bytes:
        return SpaceAction.KEEP
    if not all(files.confirmed):
        return SpaceAction.VERIFY
    return SpaceAction.ASK_OPERATOR if files.may_have_other_writes else SpaceAction.DELETE
