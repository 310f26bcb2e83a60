"""Waits for the data directory and the ports that a stopping process still holds."""

import asyncio
import errno
import logging
from typing import TYPE_CHECKING

from cluster.assembly.bootstrap import check_address_free
from cluster.control.directory_files import lock_directory, unlock_directory
from cluster.errors import StartError
from cluster.storage.sealed_files import DataDirectoryError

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
                unlock_directory(lock_directory(config.data_dir))
            else:
                others = (config.plain_listen, *(each.address for each in config.dialect_listen))
                for address in (config.listen, config.peer_listen, *others):
                    if address is not None:
                        await check_address_free(address, "")
        except (DataDirectoryError, StartError):
            continue
        return True
    return False


def _errno_of(error: BaseException | None) -> int | None:
    while error is not None and not (isinstance(error, OSError) and error.errno):
        error = error.__cause__
    return None if error is None else error.errno
