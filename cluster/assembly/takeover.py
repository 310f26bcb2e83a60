"""Waits for the data directory and the ports that a stopping process still holds."""

import asyncio
import errno
import logging
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.assembly.bootstrap import check_address_free
from cluster.errors import StartError
from flo._util.directory_lock import LOCK_FILE, DirectoryLock

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig

PORTS_WAIT_S = 3.0
"""A node closes its ports before its directory, so a port's holder is probably another program."""
_POLL_S = 0.05

logger = logging.getLogger("flo.node")


async def wait_until_free(config: "NodeConfig", error: StartError, wait_s: float) -> bool:
    """After a start has failed with `error`; true if another attempt may succeed."""
    number = _errno_of(error)
    if number not in (errno.EWOULDBLOCK, errno.EADDRINUSE) or wait_s <= 0:
        return False
    if number == errno.EADDRINUSE:
        wait_s = min(wait_s, PORTS_WAIT_S)
    logger.warning("waiting up to %.0f s: %s", wait_s, error)
    clock = asyncio.get_running_loop().time
    until = clock() + wait_s
    while clock() < until:
        await asyncio.sleep(_POLL_S)
        try:
            if number == errno.EWOULDBLOCK:
                await wait_for_dead_owner(config.data_dir)
            else:
                others = (config.plain_listen, *(each.address for each in config.dialect_listen))
                for address in (config.listen, config.peer_listen, *others):
                    if address is not None:
                        await check_address_free(address, "")
        except StartError:
            continue
        return True
    return False


async def wait_for_dead_owner(data_dir: Path) -> None:
    """So that the start need not block the event loop for it. Raises StartError for a live one."""
    try:
        if (data_dir / LOCK_FILE).exists():
            with closing(DirectoryLock(data_dir / LOCK_FILE)) as lock:
                while not lock.claim():  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)
    except BlockingIOError as error:
        raise StartError(error.strerror) from error
    except OSError:
        return  # The start reports it.


def _errno_of(error: BaseException | None) -> int | None:
    while error is not None and not (isinstance(error, OSError) and error.errno):
        error = error.__cause__
    return None if error is None else error.errno
