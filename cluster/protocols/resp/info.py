"""Commands that describe the server."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    EMPTY_ARRAY,
    OK,
    CommandError,
    bulks,
    integer,
    verbatim,
)
from cluster.protocols.resp.config import CONFIG_COMMANDS
from cluster.protocols.resp.multi_partition import flush_all
from cluster.protocols.resp.steps import BRIEFLY, NodeLocalCommand, request, run_all
from cluster.protocols.resp.subscriptions import CHANNEL, PATTERN, SHARD
from flo._util.system import resident_bytes
from flo._version import __version__
from flo.wire.messages.access import READ
from flo.wire.resp import decode_reply
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client
    from cluster.protocols.resp.steps import Steps

REDIS_VERSION: Final = "7.2.0"


def _info(client: Client, words: Words) -> Steps[bytes]:
    wanted = {word.lower() for word in words[1:]}
    wants_all = not wanted or not wanted.isdisjoint((b"all", b"default", b"everything"))
    sections = _sections(client)
    if wants_all or b"keyspace" in wanted:
        keyspace = yield from _keyspace(client)
        sections["Keyspace"] = keyspace
    texts = [
        f"# {title}\r\n" + "".join([f"{name}:{value}\r\n" for name, value in fields.items()])
        for title, fields in sections.items()
        if wants_all or title.lower().encode() in wanted
    ]
    return verbatim("\r\n".join(texts).encode(), client.resp3)


def _sections(client: Client) -> dict[str, dict[str, object]]:
    server, memory = client.server, resident_bytes() or 0
    return {
        "Server": {
            "redis_version": REDIS_VERSION,
            "redis_mode": "standalone",
            "arch_bits": 64,
            "process_id": os.getpid(),
            "tcp_port": client.link.address("sockname").rpartition(":")[2],
            "uptime_in_seconds": int(server.clock.monotonic() - server.started_at),
            "flo_version": __version__,
            "flo_node": server.config.node_id,
        },
        "Clients": {
            "connected_clients": len(server.clients),
            "maxclients": server.config.limits.connections_max,
            "blocked_clients": len([each for each in server.clients.values() if each.is_blocked]),
        },
        "Memory": {
            "used_memory": memory,
            "used_memory_human": f"{memory / 2**20:.2f}M",
            "maxmemory": 0,
            "maxmemory_policy": "noeviction",
        },
        "Persistence": {"loading": 0, "aof_enabled": 1},
        "Stats": {
            "total_connections_received": server.connections,
            "total_commands_processed": server.commands,
            "evicted_keys": 0,
            "pubsub_channels": len(server.subscriptions.tables[CHANNEL]),
            "pubsub_patterns": len(server.subscriptions.tables[PATTERN]),
            "pubsubshard_channels": len(server.subscriptions.tables[SHARD]),
        },
        "Replication": {"role": "master", "connected_slaves": 0},
        "Cluster": {"cluster_enabled": 0},
    }


def _keyspace(client: Client) -> Steps[dict[str, object]]:
    """Leaves out a database without a leader: after an error ioredis would disconnect."""
    spaces = {
        number: each
        for number, each in enumerate(client.server.databases)
        if each.is_tagged and client.caller.grant.allows(READ, each.namespace)
    }
    asks = [request(each, each.partition, (b"flo.counts",)) for each in spaces.values()]
    for ask in asks:
        ask.context = BRIEFLY
    outcomes = yield from run_all(asks)
    fields: dict[str, object] = {}
    for number, outcome in zip(spaces, outcomes, strict=True):
        counts = None if isinstance(outcome, Refusal) else decode_reply(outcome.replies[0])
        if isinstance(counts, list) and counts[0]:
            fields[f"db{number}"] = f"keys={counts[0]},expires={counts[1]},avg_ttl=0"
    return fields


def _time(client: Client, _words: Words) -> bytes:
    seconds, ms = divmod(client.server.clock.wall_ms(), 1000)
    return bulks([b"%d" % seconds, b"%d" % (1000 * ms)])


def _wait(client: Client, words: Words) -> bytes:
    """A majority had each write before its reply."""
    to_int(words[1])
    if to_int(words[2], "ERR timeout is not an integer or out of range") < 0:
        raise CommandError("ERR timeout is negative")
    return integer(client.server.voter_count() // 2)


def _none(_client: Client, _words: Words) -> bytes:
    return EMPTY_ARRAY


def _done(_client: Client, _words: Words) -> bytes:
    return OK


SERVER_COMMANDS: Final[list[Command]] = [
    NodeLocalCommand("INFO [section ...]", -1, _info, "Describes this node."),
    NodeLocalCommand("TIME", 1, _time, "Returns the time of this node."),
    NodeLocalCommand(
        "WAIT replicas timeout",
        3,
        _wait,
        "Returns a replica count without waiting: writes are already replicated.",
    ),
    NodeLocalCommand(
        "FLUSHALL [ASYNC|SYNC]", -1, flush_all, "Empties all databases.", "write admin"
    ),
    *CONFIG_COMMANDS,
    NodeLocalCommand("SLOWLOG|GET [count]", -2, _none, "Returns an empty list.", "admin"),
    NodeLocalCommand("MODULE|LIST", 2, _none, "Returns an empty list.", "admin"),
    NodeLocalCommand("FUNCTION|FLUSH [ASYNC|SYNC]", -2, _done, "Has no effect."),
]
