"""Publish and subscribe."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.redis.publications import MARK, take_publications

if TYPE_CHECKING:
    from cluster.doors.resp.client import Client


def publish_from(client: Client, replies: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """Sends what scripts have published, and returns their replies without it."""
    return tuple([take_publications(each)[0] if each[0] == MARK else each for each in replies])
