"""`addresses.json`: where other nodes have last said they are.

So a node that has moved is found after a restart, also if no majority could write that down.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, cast

from cluster.levels import MEMBERS
from cluster.storage.sealed_files import DataDirectoryError, read_sealed, write_sealed
from cluster.util.addresses import parse_address
from flo._util.system import sync_file

if TYPE_CHECKING:
    from cluster.control.data_directory import DataDirectory
    from cluster.control.topology import Topology
    from cluster.util.addresses import Address

logger = logging.getLogger("flo.peers")

FILE: Final = "addresses.json"


class AddressBook:
    """Tells `topology` what was stored. Call `tick` often."""

    def __init__(self, directory: DataDirectory, topology: Topology) -> None:
        self._directory = directory
        self._topology = topology
        self._path = directory.path / FILE
        self._given = {at: topology.addresses_of(at) for at in topology.document.nodes}
        """What a start knows without the file."""
        self._stored = self._load()
        self._seen: dict[int, tuple[Address, ...]] = {}
        for node, addresses in self._stored.items():
            # As hearsay, so that this node does not pass on what may be outdated.
            topology.learn_peer_addresses(node, addresses, topology.node_id)

    def tick(self) -> None:
        told, document = self._topology.told_addresses, self._topology.document
        if told == self._seen or self._directory.level < MEMBERS:
            return
        self._seen = dict(told)
        moved = {
            node: addresses
            for node, addresses in (self._stored | told).items()
            if not document.is_removed(node) and not self._is_known(node, addresses)
        }
        if moved == self._stored:
            return
        self._stored = moved
        content = {str(node): [str(each) for each in moved[node]] for node in moved}
        try:
            write_sealed(self._path, content, sync_file)
        except DataDirectoryError as error:
            logger.warning(
                "cannot save the peers' new addresses, so the next start will use outdated ones: "
                "%s",
                error,
            )

    def _is_known(self, node: int, addresses: tuple[Address, ...]) -> bool:
        record = self._topology.document.nodes.get(node)
        written = "" if record is None else record.address
        given = () if written else self._given.get(node, ())
        return all(str(each) == written or each in given for each in addresses)

    def _load(self) -> dict[int, tuple[Address, ...]]:
        try:
            content = read_sealed(self._path) if self._path.exists() else {}
        except DataDirectoryError:
            logger.warning(
                "%s is unreadable: peers whose address has changed are unreachable until they "
                "connect to this node",
                self._path,
            )
            return {}
        rows = cast("dict[str, list[str]]", content)
        return {int(node): tuple([parse_address(each) for each in rows[node]]) for node in rows}
