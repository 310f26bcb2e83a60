"""The messages of a sentinel. They stay on this node, and concern the master of database 0.

Applications share the channels, so these messages reach only the subscriptions that Sentinel
clients make, and no pattern such as `*`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.protocols.resp.channels import EVERY_CHANNEL
from cluster.protocols.resp.sentinel import address_for
from cluster.protocols.resp.subscriptions import CHANNEL, PATTERN
from flo.wire.messages.access import READ

if TYPE_CHECKING:
    from cluster.protocols.resp.client import Client, RespServerState
    from cluster.protocols.resp.masters import ClusterView, NodeState

SWITCH_DELAY_S: Final = 1.0
"""How long a new master must have lasted before `+switch-master`. By then an election is over, and
so is the reconnection of ioredis 5, which ends for good if the message arrives during it."""
_SWITCH: Final = b"+switch-master"
_DOWN: Final = b"+sdown"
_UP: Final = b"-sdown"
_PATTERNS: Final = {_SWITCH: [_SWITCH], _DOWN: [_DOWN, b"[-+]sdown"], _UP: [_UP, b"[-+]sdown"]}


class SentinelEvents:
    """Call `tick` with every tick of the node."""

    def __init__(self, server: RespServerState) -> None:
        self._server = server
        self._partition = max(0, server.databases[0].partition)
        self._view = server.masters.view_of(self._partition)
        self._master = 0
        """The last one that this node has named."""
        self._untold: dict[Client, int] = {}
        """The subscribers at a change of the master, each with the master before it."""
        self._switch_at = 0.0
        self._gone: dict[int, NodeState] = {}
        """Removed nodes that a message may yet name."""

    def tick(self) -> None:
        former, masters = self._view, self._server.masters
        view = self._view = masters.view_of(self._partition)
        old, now = self._master, self._server.clock.monotonic()
        self._master = masters.choose(self._partition, view) or old
        if old and view.nodes != former.nodes:
            self._gone |= {at: each for at, each in former.nodes.items() if at not in view.nodes}
            for node in sorted(_serving(former) ^ _serving(view)):
                channel = _UP if node in _serving(view) else _DOWN
                for client, head in self._audience(channel):
                    self._send(client, head, node, old)
        if old and old != self._master:
            self._untold = {client: old for client, _ in self._audience(_SWITCH)} | self._untold
            self._switch_at = now + SWITCH_DELAY_S
        if self._untold and now >= self._switch_at:
            untold, self._untold = self._untold, {}
            for client, head in self._audience(_SWITCH):
                if untold.get(client, self._master) != self._master:
                    self._send(client, head, self._master, untold[client])

    def _audience(self, channel: bytes) -> list[tuple[Client, list[bytes]]]:
        """Each subscriber, with the words before the message."""
        tables = self._server.subscriptions.tables
        found = [(client, [b"message", channel]) for client in tables[CHANNEL].get(channel, ())]
        for glob in _PATTERNS[channel]:
            found += [
                (each, [b"pmessage", glob, channel]) for each in tables[PATTERN].get(glob, ())
            ]
        head, wide = [b"pmessage", EVERY_CHANNEL, channel], tables[PATTERN].get(EVERY_CHANNEL, ())
        return found + [(each, head) for each in wide if _may_be_lettuce(each)]

    def _send(self, client: Client, head: list[bytes], node: int, master: int) -> None:
        view = self._view._replace(nodes=self._gone | self._view.nodes)
        message = _message(client, head[-1], view, node, master)
        self._server.subscriptions.announce(client, [*head, message.encode()])


def _may_be_lettuce(client: Client) -> bool:
    """An application that listens to all channels expects only its own messages. Earlier versions
    of Lettuce do not tell their name, but a key that cannot read the database is no listener's."""
    is_named = b"lettuce" in client.library[b"lib-name"].lower()
    may_read = client.caller.grant.allows(READ, client.space.namespace)
    return client.number == 0 and (is_named or not may_read)


def _serving(view: ClusterView) -> set[int]:
    return {node for node, state in view.nodes.items() if state.is_up and not state.is_leaving}


def _message(client: Client, channel: bytes, view: ClusterView, node: int, master: int) -> str:
    address, old = address_for(client, view, node), address_for(client, view, master)
    of_master = f"{client.server.config.redis_master_name} {old.host} {old.port}"
    if channel == _SWITCH:
        return f"{of_master} {address.host} {address.port}"
    if node == master:
        return f"master {of_master}"
    return f"slave {address} {address.host} {address.port} @ {of_master}"
