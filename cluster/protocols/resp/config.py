"""CONFIG GET and CONFIG SET. Each partition keeps `notify-keyspace-events`, since its leader makes
the events. Nothing is raised in steps: a transaction would lose its other replies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.gate.request import ClientRequest
from cluster.levels import LARGE_REDIS
from cluster.primitives.redis import event_setting
from cluster.primitives.redis.patterns import Pattern
from cluster.primitives.redis.replies import OK, SYNTAX, CommandError, bulk, error, mapping, shown
from cluster.protocols.resp.errors import refused
from cluster.protocols.resp.steps import (
    BRIEFLY,
    PROTOCOL_LIMITS,
    NodeLocalCommand,
    RefusedError,
    run_all,
    values_of,
)
from cluster.state.packing import pack
from flo.wire.messages.access import WRITE
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.redis import RedisRead, RedisWrite
from flo.wire.resp import decode_reply
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client
    from cluster.protocols.resp.steps import Steps
    from flo.wire.messages.core import CallContext

_EVENTS: Final = b"notify-keyspace-events"
_PATTERN_BYTES_MAX: Final = 512


def _get(client: Client, words: Words) -> bytes | Steps[bytes]:
    limits = client.server.config.limits
    value_bytes_max = limits.redis_value_bytes_max if client.is_large else limits.value_bytes_max
    settings = {
        b"appendonly": b"yes",
        b"appendfsync": b"always",
        b"save": b"",
        b"databases": b"%d" % len(client.server.databases),
        b"maxclients": b"%d" % limits.connections_max,
        b"maxmemory": b"0",
        b"maxmemory-policy": b"noeviction",
        _EVENTS: b"",
        b"proto-max-bulk-len": b"%d" % value_bytes_max,
        b"timeout": b"0",
    }
    if sum(len(word) + 1 for word in words[2:]) > _PATTERN_BYTES_MAX:
        raise CommandError(f"ERR the patterns have more than {_PATTERN_BYTES_MAX} bytes")
    patterns = [Pattern(word.lower()) for word in words[2:]]
    names = [name for name in settings if any(each.matches(name) for each in patterns)]
    found = {name: bulk(settings[name]) for name in names}
    if _EVENTS not in found:
        return mapping(found, client.resp3)
    return _with_events(client, found, is_named=_EVENTS in [word.lower() for word in words[2:]])


def _with_events(client: Client, found: dict[bytes, bytes], *, is_named: bool) -> Steps[bytes]:
    """After a CONFIG SET that has reached only some partitions, it shows the flags that all have.
    So a program that reads them first sets them again.

    Such a program names the setting, and must not get old flags. Monitors send `*`, also while
    there is no leader."""
    settings, refusal = yield from _read(client, None if is_named else BRIEFLY)
    if settings:
        flags = settings[0][1]
        for _, others in settings:
            flags &= others
        client.server.event_flags = flags
    elif is_named and refusal is not None:
        return refused(refusal, may_repeat=False)
    letters = event_setting.letters_of(client.server.event_flags)
    return mapping(found | {_EVENTS: bulk(letters)}, client.resp3)


def _read(
    client: Client, context: CallContext | None = None
) -> Steps[tuple[list[tuple[int, int]], Refusal | None]]:
    """Version and flags of the partitions that answer, and why another does not."""
    # The setting is the same in every namespace, so the key's own will do.
    namespace = next(iter(client.caller.grant.rights), ENGINE)
    packed, count = pack(((event_setting.GET,),)), client.server.config.partition_count
    asks = [
        ClientRequest(RedisRead(namespace, at, 0, packed), context, PROTOCOL_LIMITS)
        for at in range(count)
    ]
    outcomes = yield from run_all(asks)
    settings: list[tuple[int, int]] = []
    refusal: Refusal | None = None
    for outcome in outcomes:
        if isinstance(outcome, Refusal):
            refusal = outcome
        elif isinstance(reply := decode_reply(outcome.replies[0]), list):
            settings.append((cast(int, reply[0]), cast(int, reply[1])))
        else:  # The leader runs an earlier release.
            settings.append((0, 0))
    return settings, refusal


def _set(client: Client, words: Words) -> Steps[bytes]:
    if len(words) % 2:
        raise CommandError(SYNTAX)
    for name in words[2::2]:
        if name.lower() != _EVENTS:
            raise CommandError(
                f"ERR 'CONFIG SET {shown(name)}' is not served by Flo: it sets only"
                f" {_EVENTS.decode()}; other settings are in flo.toml"
            )
    if len(words) > 4:
        raise CommandError(
            f"ERR CONFIG SET failed (possibly related to argument '{shown(words[4])}') - duplicate"
            " parameter"
        )
    return _set_events(client, event_setting.flags_of(words[3]), bytes(sorted(set(words[3]))))


def _set_events(client: Client, flags: int, letters: bytes) -> Steps[bytes]:
    settings, refusal = yield from _read(client)
    if refusal is None and set(settings) == {(settings[0][0], flags)}:
        return OK  # Programs set it at each start, also with a key of one database.
    refusal = refusal or client.caller.refuse_right(WRITE, None, f"a change of {_EVENTS.decode()}")
    if refusal is not None:
        return refused(refusal, may_repeat=False)
    packed = pack(((event_setting.SET, b"%d" % (max(settings)[0] + 1), letters),))
    asks = [
        ClientRequest(RedisWrite(ENGINE, at, 0, packed), None, PROTOCOL_LIMITS)
        for at in range(len(settings))
    ]
    try:
        yield from values_of(asks)
    except CommandError as failure:
        return error(str(failure))
    except RefusedError as denial:
        return refused(cast(Refusal, denial.args[0]), may_repeat=False)
    return OK


_SET: Final = NodeLocalCommand(
    "CONFIG|SET notify-keyspace-events flags",
    -4,
    _set,
    "Configures the cluster's keyspace notifications.",
    "admin",
)
_SET.level = LARGE_REDIS
CONFIG_COMMANDS: Final[list[Command]] = [
    NodeLocalCommand("CONFIG|GET pattern [pattern ...]", -3, _get, "Returns settings.", "admin"),
    _SET,
]
