"""The messages of a sentinel. They stay on this node, and concern the master of database 0.

Applications share the channels, so these messages reach only the subscriptions that Sentinel
clients make, and no pattern such as `*`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.doors.resp.sentinel import address_for
from cluster.doors.resp.subscriptions import CHANNEL, PATTERN

if TYPE_CHECKING:
    from cluster.doors.resp.client import Client, Server
    from cluster.doors.resp.masters import View

_SWITCH: Final = b"+switch-master"
_DOWN: Final = b"+sdown"
_UP: Final = b"-sdown"
_PATTERNS: Final = {_SWITCH: [_SWITCH], _DOWN: [_DOWN, b"[-+]sdown"], _UP: [_UP, b"[-+]sdown"]}
SENTINEL_CHANNELS: Final = frozenset(
    b"+switch-master +sdown -sdown +odown -odown +slave +sentinel +slave-reconf-done"
    b" switch-master [-+]sdown [-+]odown".split()
)
"""What Sentinel clients subscribe to; node-redis needs the last three."""


class SentinelEvents:
    """Call `tick` with every tick of the node."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._partition = max(0, server.databases[0].partition)
        self._view = server.masters.view_of(self._partition)
        self._master = 0
        """The last one that this node has named."""

    def tick(self) -> None:
        former, masters = self._view, self._server.masters
        view = self._view = masters.view_of(self._partition)
        old, new = self._master, masters.choose(self._partition, view)
        self._master = new or old
        if not old or (view == former and old == self._master):
            return
        known = view._replace(nodes=former.nodes | view.nodes)
        for node in sorted(_serving(former) ^ _serving(view)):
            self._announce(_UP if node in _serving(view) else _DOWN, known, node, old)
        if old != self._master:
            self._announce(_SWITCH, known, new, old)

    def _announce(self, channel: bytes, view: View, node: int, master: int) -> None:
        subscriptions = self._server.subscriptions
        audiences = [(CHANNEL, channel, [b"message", channel])]
        audiences += [(PATTERN, each, [b"pmessage", each, channel]) for each in _PATTERNS[channel]]
        for kind, name, head in audiences:
            for client in list(subscriptions.tables[kind].get(name, ())):
                message = _message(client, channel, view, node, master)
                subscriptions.announce(client, [*head, message.encode()])


def _serving(view: View) -> set[int]:
    return {node for node, state in view.nodes.items() if state.is_up and not state.is_leaving}


def _message(client: Client, channel: bytes, view: View, node: int, master: int) -> str:
    address, old = address_for(client, view, node), address_for(client, view, master)
    of_master = f"{client.server.config.redis_master_name} {old.host} {old.port}"
    if channel == _SWITCH:
        return f"{of_master} {address.host} {address.port}"
    if node == master:
        return f"master {of_master}"
    return f"slave {address} {address.host} {address.port} @ {of_master}"
