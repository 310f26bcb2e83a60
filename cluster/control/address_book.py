"""Where a node looks for its peers.

addresses.json   where other nodes have last said they are. So a node that has moved is found after
                 a restart, also if no majority could write that down
dialing.json     the addresses in the settings of the last start, and those that are *retired*

A directory that starts in a new place, with settings that name only new peers, retires all stored
addresses: its cluster has moved, or it is a clone and they belong to the original.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.levels import MEMBERS
from cluster.storage.sealed_files import DataDirectoryError, read_sealed, write_sealed
from cluster.util.addresses import parse_address
from flo._util.system import sync_file

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig
    from cluster.control.data_directory import DataDirectory
    from cluster.control.topology import Topology
    from cluster.util.addresses import Address

logger = logging.getLogger("flo.peers")

FILE: Final = "addresses.json"
_DIALING_FILE: Final = "dialing.json"


class AddressBook:
    """Tells `topology` what was stored. Call `tick` often."""

    def __init__(
        self, directory: DataDirectory, topology: Topology, config: NodeConfig, *, is_copy: bool
    ) -> None:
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
        self._retired: set[str] = set()
        self._seeds: tuple[Address, ...] = ()
        self._compare_settings(config, is_copy=is_copy)

    def addresses_of(self, node: int) -> list[Address]:
        told, known = self._topology.told_addresses.get(node, ()), self._topology.addresses_of(node)
        return [each for each in known if each in told or str(each) not in self._retired]

    def seeds_for(self, node: int) -> list[Address]:
        """The `join` addresses at which a peer may be that this node has not met since it moved."""
        told = self._topology.told_addresses
        taken = {each for addresses in told.values() for each in addresses}
        return [] if node in told else [each for each in self._seeds if each not in taken]

    def _compare_settings(self, config: NodeConfig, *, is_copy: bool) -> None:
        nodes, own = self._topology.document.nodes, config.own.address
        given = {str(it) for it in [*config.join, *[each.address for each in config.members]]}
        given -= {str(own)}
        stored = {each.address for each in nodes.values()} - {""}
        stored |= {str(each) for addresses in self._stored.values() for each in addresses}
        self._settings = {"own": [str(own)], "given": sorted(given)}
        self._saved: dict[str, list[str]] = {}
        with suppress(DataDirectoryError):
            self._saved = cast("Any", read_sealed(self._directory.path / _DIALING_FILE))
        has_moved = is_copy or str(own) not in self._saved.get("own", stored or [str(own)])
        self._retired = set(self._saved.get("retired", ())) - given
        if has_moved and given and given.isdisjoint([*stored, *self._saved.get("given", ())]):
            self._retired |= stored
            logger.info("the settings name only new peer addresses: stored ones are not dialed")
        is_any_unknown = not all(map(self.addresses_of, nodes))
        if has_moved or self._retired or is_any_unknown:
            self._seeds = tuple([each for each in config.join if each != own])
        self._save_settings()

    def _save_settings(self) -> None:
        content = {**self._settings, "retired": sorted(self._retired)}
        if content != self._saved and (self._saved or content["given"]):
            self._saved = content
            self._write(_DIALING_FILE, content)

    def tick(self) -> None:
        told, document = self._topology.told_addresses, self._topology.document
        if told == self._seen or self._directory.level < MEMBERS:
            return
        self._seen = dict(told)
        self._retired -= {str(each) for addresses in told.values() for each in addresses}
        self._save_settings()
        moved = {
            node: addresses
            for node, addresses in (self._stored | told).items()
            if not document.is_removed(node) and not self._is_known(node, addresses)
        }
        if moved == self._stored:
            return
        self._stored = moved
        self._write(FILE, {str(node): [str(each) for each in moved[node]] for node in moved})

    def _write(self, name: str, content: dict[str, list[str]]) -> None:
        try:
            write_sealed(self._directory.path / name, content, sync_file)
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
