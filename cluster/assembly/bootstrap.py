"""How a node gets its place in a cluster: by joining, by founding, or from its data directory."""

import asyncio
import logging
import os
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final

from cluster.assembly.former_cluster import check_not_second_cluster
from cluster.config.node import NO_ADDRESS, NodeConfig
from cluster.control.bootstrap_config import DEFAULT_PARTITION_COUNT, BootstrapParameters
from cluster.control.changes import id_of_joined
from cluster.control.data_directory import DataDirectory
from cluster.control.directory_files import (
    NEW_MEMBER_FILE,
    JoiningNodeDirectory,
    is_founded,
    read_founding,
    read_standing,
)
from cluster.control.joining import (
    JOIN,
    JOIN_RESPONSE,
    REFUSED,
    STILL_LINKED,
    JoinRequest,
    JoinResponse,
    join_response_of,
)
from cluster.control.placement import effective_replication
from cluster.errors import NodeRemovedError, StartError, removed_message
from cluster.findings.nodes import ONE_CLUSTER, two_clusters
from cluster.levels import MEMBERS, NEWEST, release_of
from cluster.peers.identity import PeerIdentity
from cluster.peers.join_connections import GUEST, OutgoingJoin
from cluster.peers.secret import secret_fingerprint
from cluster.storage.sealed_files import DataDirectoryError, write_sealed
from cluster.util.addresses import (
    Address,
    Member,
    is_every_interface,
    is_this_machine,
    parse_address,
)
from cluster.util.listening import listen, stop_listening
from cluster.util.system_memory import memory_bytes
from flo._util.system import sync_file

logger = logging.getLogger("flo.node")

RESTORING: Final = "restore.part"
_PAUSE_FIRST_S: Final = 0.1
_PAUSE_MAX_S: Final = 1.0
_COMPARE_S: Final = 1.5
_TELL_EVERY_S: Final = 10.0
_CONTACT_S: Final = 10.0
"""Openers wait no longer for a join while no peer responds."""
_HANG_UPS_MAX: Final = 3
"""A node that stops or is crowded hangs up as well, but not so often in a row."""


async def join(config: NodeConfig, report: Callable[[str, bool], None] | None = None) -> None:
    """Creates the data directory of a node that joins, unless it exists. Asks until the cluster
    answers, and tells `report` why it waits and whether peers respond; it may be cancelled.
    Raises StartError."""
    if not config.join or is_founded(config.data_dir):
        return
    _check_settings(config)
    if config.listen != NO_ADDRESS:
        await check_address_free(config.listen, "--listen")
    await check_address_free(config.peer_listen, "--peer-listen")
    try:
        with closing(JoiningNodeDirectory(config.data_dir)) as directory:
            client = _JoinClient(config, directory.incarnation)
            join_response = await client.until_answered(report)
            directory.complete(join_response, client.cluster_identity)
            if id_of_joined(join_response.document, directory.incarnation):
                write_sealed(config.data_dir / NEW_MEMBER_FILE, {}, sync_file)
    except DataDirectoryError as error:
        raise StartError(str(error)) from error
    logger.info("this node has joined the cluster as node %d", join_response.node_id)


def open_directory(config: NodeConfig) -> tuple[NodeConfig, DataDirectory]:
    """Opens a node's directory, or creates that of a founder; see `settled`. The limits that it
    returns are this member's share.

    Raises DataDirectoryError, PlacementError and NodeRemovedError.
    """
    if os.path.lexists(config.data_dir / RESTORING):
        raise DataDirectoryError(
            f"{config.data_dir} is not completely restored: let `flo restore` finish, or run the"
            " same command again"
        )
    check_not_second_cluster(config.data_dir)
    own, founds = settled(_with_own_share(config))
    partition_count, replication = config._given
    parameters = BootstrapParameters(
        members=config.members,
        replication=replication,
        partition_count=partition_count,
        secret_fingerprint=secret_fingerprint(config.secret),
    )
    directory = DataDirectory(config.data_dir, own.node_id, parameters if founds else None)
    document = directory.document
    if directory.held.is_removed or (document is not None and document.is_removed(own.node_id)):
        directory.close()
        raise NodeRemovedError(removed_message(own.node_id))
    return own, directory


def _with_own_share(config: NodeConfig) -> NodeConfig:
    limits = config.limits.within(memory_bytes())
    if config.member_count > 1:
        limits = limits.share(config.member_count, config.wal)
    return config if limits == config.limits else replace(config, limits=limits)


def settled(config: NodeConfig) -> tuple[NodeConfig, bool]:
    """`config` with what its data directory knows better, and whether it is that of a founder,
    which repeats the bootstrap parameters. Raises DataDirectoryError."""
    standing = read_standing(config.data_dir)
    if standing is None:
        if config.join:
            raise DataDirectoryError(
                f"the node with the data directory {config.data_dir} has not joined its cluster yet"
            )
        return config, True
    node_id, founding, document = standing.node_id, standing.founding, standing.document
    replication = founding.replication if document is None else len(document.plan[0].nodes)
    is_alone = len(config.members) == 1
    has_joined = node_id not in founding.zones or (is_alone and not standing.is_founder)
    if not config.join and not has_joined:
        return config.with_place(config.own, founding.partition_count, replication), True
    own = config.own
    # 1 is also the default of a node alone.
    if own.node_id == GUEST or (own.node_id == 1 and is_alone and not config.join):
        own = own._replace(node_id=node_id)
    record = None if document is None else document.nodes.get(node_id)
    if is_every_interface(own.address.host) and record is not None and record.address:
        host = parse_address(record.address).host
        own = Member(own.node_id, own.address._replace(host=host), own.zone)
    return config.with_place(own, founding.partition_count, replication), False


def founding_options(config: NodeConfig) -> dict[str, int]:
    """The options that a founder needs once its directory is emptied, and no longer tells them."""
    options: dict[str, int] = {}
    with suppress(DataDirectoryError):
        founding = read_founding(config.data_dir)
        if founding and founding.partition_count != DEFAULT_PARTITION_COUNT:
            options["--partitions"] = founding.partition_count
        if founding and founding.replication != effective_replication(None, len(founding.zones)):
            options["--replication"] = founding.replication
    return options


def _check_settings(config: NodeConfig) -> None:
    own = config.own.address
    if is_every_interface(own.host):
        raise StartError(
            f"cannot join: other nodes cannot connect to {own}, which means every interface. Set "
            f"--peer-listen to this machine's name or address, for example HOST:{own.port}"
        )
    if all(each == own for each in config.join):
        raise StartError(
            f"cannot join {own}, which is this node: pass another node's address to --join"
        )


async def check_address_free(address: Address, option: str) -> None:
    """A member that cannot start would have to be removed again."""
    loop = asyncio.get_running_loop()
    try:
        server = await listen(loop, _RejectingProtocol, address.host, address.port)
    except (OSError, UnicodeError) as error:
        raise StartError(
            f"cannot listen on {address}: {error}. Stop the process that listens there, or choose "
            f"another address with {option}"
        ) from error
    await stop_listening(server)


class _RejectingProtocol(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


class _JoinClient:
    """Asks the given nodes in turn."""

    def __init__(self, config: NodeConfig, incarnation: str) -> None:
        own = config.own
        self.cluster_identity = ""
        """That of the node which has responded last."""
        self._secret = config.secret
        self._addresses = [each for each in config.join if each != own.address]
        self._identity = PeerIdentity(
            "00" * 16, incarnation, GUEST, NEWEST, str(config.client_address), is_founder=False
        )
        # A machine with one member needs no name, and so no new level.
        machine = config.machine if config.member or config.member_count > 1 else ""
        self._question = JoinRequest(
            own.node_id, own.address, config.own_zone, machine, config.member, config.member_count
        ).to_message()
        self._hang_ups = dict.fromkeys(self._addresses, 0)
        self._told: dict[Address, tuple[str, float]] = {}
        self._now = asyncio.get_running_loop().time
        self._answered_at = self._now()
        # A silent link is closed after four election timeouts.
        self._link_wait_s = 4 * config.election_timeout_s + config.limits.takeover_wait_s
        self._linked_since: dict[Address, float] = {}

    async def until_answered(self, report: Callable[[str, bool], None] | None) -> JoinResponse:
        logger.info("asking %s to let this node join", ", ".join(map(str, self._addresses)))
        now = self._now
        begun_at, pause_s = now(), _PAUSE_FIRST_S
        while True:
            conflict = await self._conflict()
            for address in self._addresses:
                outcome = conflict or await self._ask(address)
                if isinstance(outcome, JoinResponse):
                    return outcome
                told, again_at = self._told.get(address, ("", 0.0))
                if outcome != told or now() >= again_at:
                    self._told[address] = outcome, now() + _TELL_EVERY_S
                    waited_s = now() - begun_at
                    logger.warning("not joined after %.0f s: %s: %s", waited_s, address, outcome)
            if report is not None:
                is_heard = now() < self._answered_at + _CONTACT_S
                problem = "its peers have not let it join yet" if is_heard else "no peer responds"
                report(conflict or problem, is_heard)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)

    async def _conflict(self) -> str:
        """Empty unless the given nodes belong to different clusters. Each refuses the question."""
        if len(self._addresses) < 2:
            return ""
        visits = {at: OutgoingJoin(self._identity, self._secret, [JOIN]) for at in self._addresses}
        asked = [each.ask(at) for at, each in visits.items()]
        with suppress(TimeoutError):
            async with asyncio.timeout(_COMPARE_S):
                await asyncio.gather(*asked, return_exceptions=True)
        peers = [it.link.handshake.peer for it in visits.values()]
        # A new lone founder lets no member rejoin, and gives up its identity when it is dialed.
        told = {
            it.node_id: it.cluster_identity
            for it in peers
            if it is not None and it.cluster_identity and not it.is_new
        }
        return f"{two_clusters(told)}: {ONE_CLUSTER}" if len(set(told.values())) > 1 else ""

    async def _ask(self, address: Address) -> JoinResponse | str:
        """The response, or why there is none yet. Raises StartError."""
        hang_ups, self._hang_ups[address] = self._hang_ups[address], 0
        visit = OutgoingJoin(self._identity, self._secret, self._question, hang_ups)
        try:
            await visit.ask(address)
        except (OSError, UnicodeError) as error:
            hint = (
                ""
                if is_this_machine(address.host)
                else " (does that node listen only on loopback?)"
            )
            is_refused = isinstance(error, ConnectionRefusedError)
            return f"cannot connect: {str(error) or 'no answer'}{hint if is_refused else ''}"
        answer, peer = visit.answer, visit.link.handshake.peer
        if answer is not None and peer is not None:
            self.cluster_identity = peer.cluster_identity
            text = str(answer[1]) if len(answer) > 1 else ""
            now = self._answered_at = self._now()
            is_linked = answer[2:] == [STILL_LINKED]
            if is_linked and now < self._linked_since.setdefault(address, now) + self._link_wait_s:
                return text
            if answer[0] == REFUSED:
                raise StartError(f"cannot join {address}: {text}")
            return join_response_of(text) if answer[0] == JOIN_RESPONSE else text
        if visit.link.established:
            return "the peer closed the connection without a response"
        problem = self._problem(visit, address)
        self._hang_ups[address] = hang_ups + 1
        if hang_ups + 1 >= _HANG_UPS_MAX or visit.link.handshake.done:
            raise StartError(f"cannot join {address}: {problem}")
        return problem

    def _problem(self, visit: OutgoingJoin, address: Address) -> str:
        """Why a handshake has failed."""
        handshake = visit.link.handshake
        if handshake.peer is not None and handshake.peer.level < MEMBERS:
            return (
                f"node {handshake.peer.node_id} runs a release before {release_of(MEMBERS)}, "
                "which does not support joining: upgrade all nodes first"
            )
        refused = handshake.refused_by_peer or handshake.refused_by_us
        if refused is not None:
            return refused.message
        if handshake.awaits_trust:
            return (
                "the peer has a different cluster secret: use the same --secret-file on all nodes"
            )
        problem = (
            "the address is not a node's peer port: pass the peer port to --join, by default the "
            "client port + 500"
        )
        if is_this_machine(address.host):
            return problem
        return f"{problem}. Nodes on different machines also need the same --secret-file"
