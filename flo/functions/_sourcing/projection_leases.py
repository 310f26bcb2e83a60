"""The lease that lets one runner of a projection work.

The holder stands in the projection's progress, which every save expects. The row of the lease only
says that it lives. So a renewal disturbs no save, and no clock decides whether a save counts.
"""

from contextlib import suppress
from os import urandom

from flo.exceptions import ConflictError
from flo.functions._sourcing.projection_rows import LEASE, PROGRESS, StoredProjection, encode
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store import system_keys as system
from flo.wire.messages.engine import SystemKeyChange

LEASE_MS = 10_000


def new_token() -> str:
    return urandom(12).hex()


async def acquire(
    projections: ProjectionRepository, stored: StoredProjection, token: str
) -> StoredProjection | None:
    """None if another runner has the lease, or the projection has changed since it was read."""
    if stored.lease is not None and stored.progress.holder != token:
        return None
    progress = stored.progress.fenced()._replace(holder=token)
    write = SystemKeyChange(stored.key(PROGRESS), encode(progress))
    version = await _extend(projections, stored, token, {write.key: stored.version}, write)
    return stored._replace(progress=progress, version=version) if version else None


async def renew(projections: ProjectionRepository, name: str, token: str) -> bool:
    """Also after its time, unless somebody else has had the lease."""
    while (stored := await projections.find(name)) and stored.progress.holder == token:
        # Whoever ends a lease removes its row, so only a missing row needs the progress too.
        expected = {} if stored.lease else {stored.key(PROGRESS): stored.version}
        if await _extend(projections, stored, token, expected):
            return True
    return False


async def release(projections: ProjectionRepository, name: str, token: str) -> None:
    while (stored := await projections.find(name)) and stored.progress.holder == token:
        with suppress(ConflictError):
            await projections.commit(stored, stored.progress.fenced())
            return


async def _extend(
    projections: ProjectionRepository,
    stored: StoredProjection,
    token: str,
    expected: dict[bytes, int],
    *others: SystemKeyChange,
) -> int:
    """The new version of the rows, or 0."""
    write = SystemKeyChange(stored.key(LEASE), token.encode(), LEASE_MS)
    expected = {**expected, write.key: stored.lease.version if stored.lease else 0}
    try:
        return await system.commit(
            projections.gateway, projections.slot, expected, (write, *others)
        )
    except ConflictError:
        return 0
