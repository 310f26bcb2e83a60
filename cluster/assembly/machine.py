"""What the supervisor of `flo node --processes` looks at before it starts members."""

import logging
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cluster.assembly.bootstrap import check_address_free
from cluster.config.machine import (
    MEMBERS_FOLDER,
    member_config,
    member_directories,
    member_directory,
)
from cluster.config.node import NodeConfig
from cluster.control.directory_files import create_directory, is_founded, is_removed, read_standing
from cluster.errors import StartError
from cluster.storage.sealed_files import DataDirectoryError
from flo._util.system import sync_file

logger = logging.getLogger("flo.node")


class LocalMemberIndexes(NamedTuple):
    """The numbers of the members to run."""

    present: list[int]
    """Member 0 and those with data, unless they were removed."""
    new: list[int]

    @property
    def numbers(self) -> list[int]:
        return sorted(self.present + self.new)

    @property
    def is_single(self) -> bool:
        """Whether the node runs without a supervisor."""
        return not any(self.numbers)


def roster_of(data_dir: Path, processes: int) -> LocalMemberIndexes:
    """Members with data run whatever `processes` says: the cluster counts on their replicas."""
    try:
        others = [at for at, path in member_directories(data_dir).items() if is_founded(path)]
    except OSError:
        return LocalMemberIndexes(
            [0], list(range(1, processes))
        )  # Member 0 will say what is wrong.
    if not others and processes == 1:
        return LocalMemberIndexes([0], [])
    present: list[int] = []
    for number in [0, *others]:
        path = member_directory(data_dir, number)
        if not is_removed(path):
            present.append(number)
        elif number:
            logger.info("member %d was removed from the cluster: %s can be deleted", number, path)
    surplus = [str(each) for each in present if each >= processes]
    if surplus:
        logger.warning(
            "--processes is %d, but member %s still belongs to the cluster, and runs until `flo"
            " cluster remove` has removed it",
            *(processes, " and member ".join(surplus)),
        )
    new = [each for each in range(1, processes) if each not in others]
    if present and 0 not in present:
        logger.warning(
            "member 0 was removed from the cluster, so this machine cannot add or replace "
            "members, which join through member 0: remove the remaining members with `flo "
            "cluster remove NODE --machine`, and join again with an empty data directory"
        )
    return LocalMemberIndexes(present, new if 0 in present else [])


def check_distinct(data_dir: Path, numbers: Sequence[int]) -> None:
    """Raises StartError if two directories are of one node: both would lead its partitions."""
    paths: dict[int, Path] = {}
    for number in numbers:
        path, standing = member_directory(data_dir, number), None
        with suppress(DataDirectoryError, OSError):  # Its member will say what is wrong.
            standing = read_standing(path)
        if standing is not None and paths.setdefault(standing.node_id, path) != path:
            raise StartError(
                f"{paths[standing.node_id]} and {path} both have the data of node "
                f"{standing.node_id}: move the copy elsewhere. A new member creates its own "
                "directory"
            )


async def check_free(config: NodeConfig, numbers: Sequence[int]) -> None:
    """Raises StartError if a port is taken. Members would share the public ones with any process
    of this user that allows it, such as the members of another cluster."""
    await check_address_free(config.listen, "--listen")
    if config.plain_listen is not None:
        await check_address_free(config.plain_listen, "--plain-listen")
    for listener in config.dialect_listen:
        await check_address_free(listener.address, "--dialect-listen")
    if config.ironflow_port:
        api = config.listen._replace(port=config.ironflow_port)
        await check_address_free(api, "--ironflow-port (0 disables the port)")
    for number in numbers:
        member = member_config(config, number, len(numbers))
        for address, option in ((member.listen, "--listen"), (member.peer_listen, "--peer-listen")):
            await check_address_free(
                address, f"{option}, from which the port of member {number} is derived"
            )


def make_room(config: NodeConfig) -> None:
    """Creates the folder of further members durably, before they could race for it. Raises
    StartError."""
    try:
        create_directory(config.data_dir / MEMBERS_FOLDER, sync_file)
    except DataDirectoryError as error:
        raise StartError(str(error)) from error
