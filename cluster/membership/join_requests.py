"""Answers nodes that ask to join: with a new id, or with that of the member that they replace."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

from cluster.control import changes
from cluster.control.changes import ChangeRefused
from cluster.control.document import ACTIVE, LEAVING, NodeRecord
from cluster.control.joining import REFUSED, STILL_LINKED, WAIT, JoinResponse, join_request_of
from cluster.levels import MACHINES, MEMBERS, release_of
from cluster.membership.registry import MembershipEdit
from cluster.storage.sealed_files import DataDirectoryError
from cluster.util.addresses import is_every_interface, is_this_machine
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.control.data_directory import DataDirectory
    from cluster.control.document import MembershipDocument
    from cluster.control.joining import JoinRequest
    from cluster.control.topology import Topology
    from cluster.membership.registry import MembershipChangeResult, MembershipStore
    from cluster.peers.identity import PeerIdentity
    from cluster.services.access import ApiKeySync
    from cluster.util.addresses import Address

logger = logging.getLogger("flo.members")


class JoinHandler:
    """`linked` are the connected nodes, and `machine` is the one in this node's settings."""

    def __init__(
        self,
        topology: Topology,
        directory: DataDirectory,
        registry: MembershipStore,
        access: ApiKeySync,
        linked: Mapping[int, PeerIdentity],
        *,
        machine: str = "",
    ) -> None:
        self._machine = machine
        self._topology = topology
        self._directory = directory
        self._registry = registry
        self._access = access
        self._linked = linked

    def receive(
        self, guest: PeerIdentity, question: list[object], answer: Callable[[list[object]], None]
    ) -> None:
        """See `cluster.peers.join_connections.OnGuest`."""
        try:
            join_request = join_request_of(question)
        except ValueError as error:
            answer([REFUSED, str(error)])
            return
        objection = self._unreachable(join_request.address) or self._other_release(guest)
        document = self._topology.document
        has_joined = changes.id_of_joined(document, guest.incarnation) != 0
        member = 0 if has_joined else self._member(document, join_request)
        if objection:
            answer([REFUSED, objection])
        elif self._access.is_outdated:
            answer([WAIT, f"node {self._topology.node_id} lacks the current API keys"])
        elif join_request.member and join_request.machine != self._machine:
            answer(
                [WAIT, f"node {self._topology.node_id} is not on machine {join_request.machine}"]
            )
        elif member:
            answer(self._replace(member, join_request))
        elif join_request.member and self._registry.level < MACHINES:
            self._name_machine(answer)
        else:
            refusals: list[str] = []
            edit = partial(self._join, join_request, guest.incarnation, refusals)
            change = MembershipEdit(edit, "node.join", str(join_request.address), join_request.zone)
            self._registry.change(
                change, partial(self._changed, guest.incarnation, refusals, answer)
            )

    def _name_machine(self, answer: Callable[[list[object]], None]) -> None:
        """Raises the level. Siblings join only when it is reached: until then a former release
        could be started, and would drop the names of machines."""

        def named(outcome: MembershipChangeResult | Refusal) -> None:
            why = outcome.message if isinstance(outcome, Refusal) else "the upgrade is in progress"
            answer([WAIT, f"several processes on a machine need level {MACHINES}: {why}"])

        own_id = self._topology.node_id
        edit = partial(changes.set_machine, node_id=own_id, machine=self._machine)
        self._registry.change(
            MembershipEdit(edit, "node.machine", str(own_id), self._machine), named
        )

    def _unreachable(self, address: Address) -> str:
        """Why the two nodes could not dial each other; empty if they can."""
        own_id, own = self._topology.node_id, self._topology.own_peer_addresses[0]
        again = (
            f"restart node {own_id} with --peer-listen and an address that other nodes can reach"
        )
        if is_every_interface(own.host):
            return f"node {own_id} has no address to advertise, only the wildcard {own}: {again}"
        if is_this_machine(own.host) == is_this_machine(address.host):
            return ""
        if is_this_machine(own.host):
            return (
                f"node {own_id} has the loopback address {own}, but this node has {address}: "
                f"{again}"
            )
        return (
            f"this node has the loopback address {address}, but node {own_id} has {own}: set "
            "--listen or --peer-listen to an address that the other nodes can reach"
        )

    def _other_release(self, guest: PeerIdentity) -> str:
        needed = max(MEMBERS, self._directory.level)
        if guest.level < needed:
            return f"the cluster is at level {needed}: run Flo {release_of(needed)} or newer here"
        old = sorted([node for node, each in self._linked.items() if each.level < MEMBERS])
        if old:
            listed = " and node ".join(map(str, old))
            return f"upgrade node {listed} to Flo {release_of(MEMBERS)} or newer first"
        if self._topology.document.is_held and self._directory.level < MEMBERS:
            return "the upgrade is held: finish it with `flo cluster upgrade --now` first"
        return ""

    def _member(self, document: MembershipDocument, join_request: JoinRequest) -> int:
        """The member whose place the joining node asks for; 0 for none."""
        if join_request.node_id:
            return join_request.node_id if join_request.node_id in document.nodes else 0
        for node, record in document.nodes.items():
            if str(join_request.address) == (record.address or self._address_of(node)):
                return node
        return 0

    def _address_of(self, node: int) -> str:
        addresses = self._topology.told_addresses.get(node) or self._topology.addresses_of(node)
        return str(addresses[0]) if addresses else ""

    def _replace(self, node: int, join_request: JoinRequest) -> list[object]:
        """It needs no majority: the new directory has no vote before leaders have added it."""
        own_id, document = self._topology.node_id, self._topology.document
        if node == own_id or node in self._linked:
            remedy = "leave out --id" if join_request.node_id else "give this node its own address"
            text = f"node {node} is running: stop it first, or {remedy}"
            return [REFUSED, text] if node == own_id else [REFUSED, text, STILL_LINKED]
        if join_request.member and node not in document.siblings(own_id):
            problem = f"node {node}, which this member would replace, belongs to another machine"
            return [REFUSED, f"{problem}: run `flo cluster remove {node}` first"]
        if document.nodes[node].state == LEAVING:
            return [WAIT, f"node {node}, which this node would replace, is being removed"]
        if self._directory.is_new:
            return [WAIT, f"node {own_id} has not connected to any other node of its cluster yet"]
        logger.info("node %d rejoins with a new data directory, at %s", node, join_request.address)
        # Before the first change, only the settings of the founders have addresses.
        nodes = {
            at: each._replace(address=each.address or self._address_of(at))
            for at, each in document.nodes.items()
        }
        return self._join_response(node, document._replace(nodes=nodes))

    def _join(
        self,
        join_request: JoinRequest,
        incarnation: str,
        refusals: list[str],
        document: MembershipDocument,
    ) -> MembershipDocument:
        """Notes in `refusals` what asking again would not change."""
        if changes.id_of_joined(document, incarnation):
            return document
        if self._member(document, join_request):
            raise ChangeRefused(
                f"node {self._topology.node_id} has not received the member list yet"
            )
        if join_request.member:
            document = self._with_own_machine(document)
        address = str(join_request.address)
        record = NodeRecord(ACTIVE, join_request.zone, address, incarnation, join_request.machine)
        try:
            _check_id(document, join_request.node_id)
            present = {*self._linked, self._topology.node_id}
            away = document.nodes.keys() - present
            return changes.join(document, record, away, join_request.member_count)
        except ChangeRefused as refused:
            refusals.append(str(refused))
            raise

    def _with_own_machine(self, document: MembershipDocument) -> MembershipDocument:
        """This node gets its machine in the change that adds a sibling, if not before."""
        own_id = self._topology.node_id
        named = changes.set_machine(document, own_id, self._machine)
        if all(named.nodes[node].state == LEAVING for node in named.siblings(own_id)):
            raise ChangeRefused(f"machine {self._machine} is being removed")
        return named

    def _changed(
        self,
        incarnation: str,
        refusals: list[str],
        answer: Callable[[list[object]], None],
        outcome: MembershipChangeResult | Refusal,
    ) -> None:
        if isinstance(outcome, Refusal):
            answer([REFUSED if refusals else WAIT, outcome.message])
            return
        try:
            # Without this file the joined node would take this one for an emptied founder.
            if self._directory.document is None:
                self._directory.store_document(outcome.after)
        except DataDirectoryError as error:
            answer([WAIT, f"node {self._topology.node_id} cannot store its member list: {error}"])
        else:
            answer(
                self._join_response(changes.id_of_joined(outcome.after, incarnation), outcome.after)
            )

    def _join_response(self, node: int, document: MembershipDocument) -> list[object]:
        founding = self._directory.founding
        known = document._replace(cluster_id=founding.cluster_id)
        return JoinResponse(node, founding, known, self._access.gate.table).to_message()


def _check_id(document: MembershipDocument, node_id: int) -> None:
    if node_id in (0, document.next_id):
        return
    if document.is_removed(node_id):
        problem = f"node {node_id} was removed, and ids are never used twice"
    else:
        problem = f"the cluster has no node {node_id}, and its next id is {document.next_id}"
    raise ChangeRefused(f"{problem}: leave out --id")
