"""SENTINEL and ROLE. Each node is a sentinel; the master is the one that `masters.py` chooses, and
the others are its replicas."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.replies import (
    EMPTY_ARRAY,
    array,
    bulk,
    bulks,
    error,
    integer,
    mapping,
    null_array,
    status,
)
from cluster.protocols.resp.steps import NodeLocalCommand
from cluster.protocols.resp.subscriptions import CHANNEL, COUNT
from cluster.util.addresses import Address, is_every_interface, is_this_machine, parse_address

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client
    from cluster.protocols.resp.masters import ClusterView
    from cluster.protocols.resp.steps import Steps

_DOWN: Final = ",s_down,disconnected"
_CUT_OFF: Final = "This node cannot reach a majority of the cluster: try another node"
_NO_MASTER: Final = error(f"MASTERDOWN {_CUT_OFF}")


def address_for(client: Client, view: ClusterView, node: int) -> Address:
    """Where this client reaches a node. A node that listens on every interface may know no address
    of its machine, or only loopback: then the one that the client has dialled stands in."""
    config = client.server.config
    host, _, port = client.link.address("sockname").rpartition(":")
    dialled = Address(host.strip("[]").removeprefix("::ffff:"), int(port) if host else 0)
    state = view.nodes.get(node)
    if state is None or not state.address:
        return dialled
    told = parse_address(state.address)
    is_guessed = config.advertise is None and is_every_interface(config.listen.host)
    if is_guessed and is_this_machine(told.host) and not is_this_machine(dialled.host):
        return Address(dialled.host, told.port)
    return told


class _SentinelView:
    """The cluster as one client is told it, for the database that it has selected."""

    def __init__(self, client: Client) -> None:
        partition, masters = max(0, client.space.partition), client.server.masters
        client.has_asked_sentinel = True
        self.client = client
        self.config = client.server.config
        self.view = masters.view_of(partition)
        self.master = masters.choose(partition, self.view)

    def address(self, node: int) -> Address:
        return address_for(self.client, self.view, node)

    def others_than(self, node: int) -> list[int]:
        own, nodes = self.config.node_id, self.view.nodes
        return [each for each in nodes if each != node and (nodes[each].address or each == own)]

    def run_id(self, node: int) -> str:
        return blake2b(f"{self.view.cluster_id} {node}".encode(), digest_size=20).hexdigest()

    def of_master(self) -> bytes:
        """Without a master it is marked as down, which sends redis-py to the next sentinel."""
        node = self.master or self.view.leader
        fields: dict[str, object] = {
            **_reported("master"),
            "config-epoch": 0,
            "num-slaves": len(self.others_than(node)),
            "num-other-sentinels": len(self.view.nodes) - 1,
            "quorum": len(self.view.voters) // 2 + 1,
            "failover-timeout": self.config.request_timeout_ms,
            "parallel-syncs": 1,
        }
        flags = "master" if self.master else "master,s_down,o_down,disconnected"
        return self._described(node, self.config.redis_master_name, flags, fields)

    def of_replica(self, node: int) -> bytes:
        state, master = self.view.nodes[node], self.address(self.master or self.view.leader)
        is_usable = self.master != 0 and state.is_up and not state.is_leaving
        fields: dict[str, object] = {
            **_reported("slave"),
            "master-link-down-time": 0,
            "master-link-status": "ok" if is_usable else "err",
            "master-host": master.host,
            "master-port": master.port,
            "slave-priority": 100,
            "slave-repl-offset": 0,
            "replica-announced": 1,
        }
        flags = "slave" if is_usable else f"slave{_DOWN}"
        return self._described(node, str(self.address(node)), flags, fields)

    def of_sentinel(self, node: int) -> bytes:
        fields: dict[str, object] = {
            "last-hello-message": 0,
            "voted-leader": "?",
            "voted-leader-epoch": 0,
        }
        flags = "sentinel" if self.view.nodes[node].is_up else f"sentinel{_DOWN}"
        return self._described(node, self.run_id(node), flags, fields)

    def _described(self, node: int, name: str, flags: str, more: dict[str, object]) -> bytes:
        address = self.address(node)
        fields = {
            "name": name,
            "ip": address.host,
            "port": address.port,
            "runid": self.run_id(node),
            "flags": flags,
            "link-pending-commands": 0,
            "link-refcount": 1,
            "last-ping-sent": 0,
            "last-ok-ping-reply": 0,
            "last-ping-reply": 0,
            "down-after-milliseconds": self.config.election_timeout_ms,
            **more,
        }
        texts = {key.encode(): bulk(str(value).encode()) for key, value in fields.items()}
        return mapping(texts, self.client.resp3)


def _reported(role: str) -> dict[str, object]:
    return {"info-refresh": 0, "role-reported": role, "role-reported-time": 0}


def _fresh_answer(client: Client) -> Steps[_SentinelView]:
    """Waits briefly for a reply of each peer, or the end of its link. A client often notices a
    killed node some milliseconds before this one, and would back off for seconds if it were sent
    there again."""
    poll = client.server.broadcast.ask((COUNT, None, CHANNEL, ()))
    if poll.awaited:
        poll.on_done = client.wake
        yield []
    return _SentinelView(client)


def _wrong_name(client: Client, words: Words) -> bytes:
    """A reply, or nothing: a transaction would lose its other replies if steps raised."""
    name = client.server.config.redis_master_name
    if words[2] == name.encode():
        return b""
    return error(f"ERR No such master with that name: ask for '{name}', or set [redis] master_name")


def _address(client: Client, words: Words) -> Steps[bytes]:
    if words[2] != client.server.config.redis_master_name.encode():
        return null_array(client.resp3)
    answer = yield from _fresh_answer(client)
    address = answer.address(answer.master)
    return bulks([address.host.encode(), b"%d" % address.port]) if answer.master else _NO_MASTER


def _masters(client: Client, _words: Words) -> Steps[bytes]:
    answer = yield from _fresh_answer(client)
    return array([answer.of_master()])


def _master(client: Client, words: Words) -> Steps[bytes]:
    answer = yield from _fresh_answer(client)
    # node-redis asks another sentinel only after an error.
    return _wrong_name(client, words) or (answer.of_master() if answer.master else _NO_MASTER)


def _replicas(client: Client, words: Words) -> Steps[bytes]:
    answer = yield from _fresh_answer(client)
    replicas = [answer.of_replica(each) for each in answer.others_than(answer.master)]
    return _wrong_name(client, words) or array(replicas)


def _sentinels(client: Client, words: Words) -> bytes:
    answer = _SentinelView(client)
    others = [answer.of_sentinel(each) for each in answer.others_than(answer.config.node_id)]
    return _wrong_name(client, words) or array(others)


def _check_quorum(client: Client, words: Words) -> bytes:
    view = _SentinelView(client).view
    usable = f"{sum(each.is_up for each in view.nodes.values())} usable Sentinels."
    good = status(f"OK {usable} Quorum and failover authorization can be reached".encode())
    reply = good if view.has_majority else error(f"NOQUORUM {usable} {_CUT_OFF}")
    return _wrong_name(client, words) or reply


def _own_id(client: Client, _words: Words) -> bytes:
    return bulk(_SentinelView(client).run_id(client.server.config.node_id).encode())


def _help(_client: Client, _words: Words) -> bytes:
    lines = ["SENTINEL <subcommand> [<arg>]. Subcommands are:"]
    for row in SENTINEL_COMMANDS:
        if row.is_sub:
            usage = f"{row.name.partition('|')[2].upper()} {row.syntax}"
            lines += [usage.strip(), f"    {row.summary}"]
    return array([status(line.encode()) for line in lines])


def _role(client: Client, _words: Words) -> bytes:
    """Clients check the node that a sentinel has named, so the two must agree."""
    server, partition = client.server, max(0, client.space.partition)
    if server.is_isolated() and not server.masters.view_of(partition).has_majority:
        return _NO_MASTER
    return array([bulk(b"master"), integer(0), EMPTY_ARRAY])


SENTINEL_COMMANDS: Final[list[Command]] = [
    NodeLocalCommand("ROLE", 1, _role, "Returns master, since every node accepts writes."),
    NodeLocalCommand(
        "SENTINEL|GET-MASTER-ADDR-BY-NAME name", 3, _address, "Returns the node to connect to."
    ),
    NodeLocalCommand("SENTINEL|MASTER name", 3, _master, "Describes the node reported as master."),
    NodeLocalCommand("SENTINEL|MASTERS", 2, _masters, "Lists the one node reported as master."),
    NodeLocalCommand(
        "SENTINEL|REPLICAS name", 3, _replicas, "Lists the nodes other than the master."
    ),
    NodeLocalCommand("SENTINEL|SLAVES name", 3, _replicas, "Alias of SENTINEL REPLICAS."),
    NodeLocalCommand(
        "SENTINEL|SENTINELS name", 3, _sentinels, "Lists the nodes other than this one."
    ),
    NodeLocalCommand("SENTINEL|CKQUORUM name", 3, _check_quorum, "Checks that a majority is up."),
    NodeLocalCommand("SENTINEL|MYID", 2, _own_id, "Returns the id of this node as a sentinel."),
    NodeLocalCommand("SENTINEL|HELP", 2, _help, "Lists the subcommands."),
]
