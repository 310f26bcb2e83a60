"""Errors that stop a replica or make it wait. A refused command returns a result instead."""

from __future__ import annotations


class CorruptState(Exception):
    """The stored state is inconsistent: a checksum or an index between tables is wrong.

    The replica stops. Remedy: delete its data, so that it is rebuilt from a snapshot and the log.
    """


class UnknownCommand(Exception):
    """A log entry that this version does not know. The replica stops, as it would diverge.

    Remedy: start the node with the version that wrote the entry, or a newer one.
    """


class StoreFull(Exception):
    """No disk space for a commit. The transaction was rolled back and the store stays usable.

    Remedy: free space, then apply the same entries again.
    """


class StoreMerging(StoreFull):
    """The store accepts no writes until the changes that it saved in compressed form, on a nearly
    full disk, are merged into its tables; each attempt continues the merge."""


class MapFull(StoreFull):
    """The state has outgrown its memory map; the disk may have space.

    Remedy: open the store again, which sizes the map anew.
    """
