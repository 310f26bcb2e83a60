"""Finds what the source's clients use and the cluster lacks. The cluster says what it serves, so
the warnings hold for its release."""

import re
from collections.abc import Collection, Iterator

import redis

from flo._util.display import escaped
from flo.cli.import_redis.servers import ImportFailedError, RedisConnection, Reply
from flo.wire.phrases import UNSUPPORTED

_COMMANDS_MAX = 50
"""The most called ones are named."""
_ADMINISTRATION = re.compile(
    r"""(acl|bgrewriteaof|bgsave|cluster|config|debug|failover|lastsave|latency|lolwut|memory|module
    |monitor|pfdebug|pfselftest|psync|replconf|replicaof|save|shutdown|slaveof|slowlog|sync)(\|.*)?
    |client\|(pause|unpause|unblock)|function\|(list|stats|dump|kill)|script\|(kill|debug)|.*\|help""",
    re.VERBOSE,
)
"""What operators and their tools send, and this import."""
_STATISTICS = re.compile(r"(?aim)^cmdstat_([a-z][\w.|-]{0,63}):calls=(\d{1,20})(.*)")
_FAILED = re.compile(r"failed_calls=(\d{1,20})")
_EVENTS = "notify-keyspace-events"
_ALL_EVENTS = "g$lshzxetd"
"""What the flag A stands for."""


def gaps(
    source: RedisConnection, target: RedisConnection, info: str | None, copied: Collection[int]
) -> list[str]:
    """Warnings, each with cause and remedy. `info` is the source's, unless it refuses INFO. Raises
    ImportFailedError only for the target."""
    fields = dict(re.findall(r"^(\w+):(\S*)", info or "", re.MULTILINE))
    return [
        *(_commands(source, target) if info is not None else [_without_info(source)]),
        *_settings(source, target, fields),
        *_databases(target, fields, copied),
        *_extensions(source, info or "", fields),
    ]


def _without_info(source: RedisConnection) -> str:
    return (
        f"{source.name} refuses INFO, so it is unknown which commands its clients use, and whether"
        " it is a replica that is out of sync or a node of a Redis Cluster: allow the user +info,"
        " or check that yourself"
    )


def _ask(source: RedisConnection, *command: str) -> Reply:
    """None if it is refused. Some proxies of Redis disconnect instead."""
    try:
        (reply,) = source.send([command], patient=False)
    except ImportFailedError:
        return None
    return None if isinstance(reply, redis.ResponseError) else reply


def _commands(source: RedisConnection, target: RedisConnection) -> Iterator[str]:
    statistics = _ask(source, "INFO", "commandstats")
    if not isinstance(statistics, bytes) or b"cmdstat_" not in statistics:
        yield (
            f"{source.name} has no command statistics: compare the commands of its clients with"
            " docs/reference/redis-commands.md"
        )
        return
    (names,) = target.send([("COMMAND", "LIST")])
    if isinstance(names, redis.ResponseError):
        yield f"{target.name} does not list its commands, so they were not compared: {names}"
        return
    missing = _missing(statistics.decode(errors="replace"), {name.decode() for name in names})
    named = sorted(missing, key=lambda name: (-missing[name], name))[:_COMMANDS_MAX]
    # The cluster runs none of these, and its error names the remedy.
    errors = target.send([tuple(name.split("|")) for name in named])
    by_remedy: dict[str, list[str]] = {}
    for name, error in zip(named, errors, strict=True):
        remedy = str(error).partition(f"{UNSUPPORTED} ")[2] or "change those clients"
        calls = f"{missing[name]:,} call{'s' * (missing[name] > 1)}"
        by_remedy.setdefault(remedy, []).append(f"{name.upper().replace('|', ' ')} ({calls})")
    for remedy, commands in by_remedy.items():
        yield f"clients of Redis use {', '.join(commands)}, which Flo does not support: {remedy}"
    if more := len(missing) - len(named):
        yield (
            f"clients of Redis use {more:,} more unsupported commands: see INFO commandstats on "
            "Redis"
        )


def _missing(statistics: str, served: set[str]) -> dict[str, int]:
    """The successful calls of each command that is not served."""
    with_subcommands = {name.partition("|")[0] for name in served if "|" in name}
    missing: dict[str, int] = {}
    for spelled, calls, rest in _STATISTICS.findall(statistics):
        name, failed = spelled.lower(), _FAILED.search(rest)
        parent = name.partition("|")[0]
        if parent in with_subcommands:
            is_served = "|".join(name.split("|")[:2]) in served
        else:
            is_served = parent in served
        succeeded = int(calls) - (int(failed[1]) if failed else 0)
        if succeeded > 0 and not is_served and not _ADMINISTRATION.fullmatch(name):
            missing[name] = succeeded
    return missing


def _value(reply: Reply) -> str | None:
    """In the reply to CONFIG GET."""
    return escaped(reply[1]) if isinstance(reply, list) and len(reply) == 2 else None


def _setting_of(target: RedisConnection, name: str) -> str | None:
    return _value(target.send([("CONFIG", "GET", name)])[0])


def _settings(
    source: RedisConnection, target: RedisConnection, fields: dict[str, str]
) -> Iterator[str]:
    # Hosted servers refuse CONFIG, but have these two in INFO.
    most = fields.get("maxmemory") or _value(_ask(source, "CONFIG", "GET", "maxmemory"))
    policy = fields.get("maxmemory_policy")
    policy = policy or _value(_ask(source, "CONFIG", "GET", "maxmemory-policy"))
    evicts = most not in (None, "0") and policy not in (None, "noeviction")
    if evicts and _setting_of(target, "maxmemory-policy") != policy:
        yield (
            f"Redis evicts keys beyond {most} bytes (maxmemory-policy {policy}), but Flo never "
            "evicts keys, so its disk can fill: set a time to live on cache keys"
        )
    flags = _value(_ask(source, "CONFIG", "GET", _EVENTS))
    if flags is None:
        yield (
            f"{source.name} refuses CONFIG GET, so it is unknown whether it sends keyspace"
            f" notifications: if clients rely on them, set {_EVENTS} in Flo too"
        )
    elif _events_in(flags) - _events_in(_setting_of(target, _EVENTS) or ""):
        (known,) = target.call("COMMAND", "INFO", "config|set")
        remedy = f"send Flo CONFIG SET {_EVENTS} '{flags}'" if known else "upgrade Flo first"
        yield f"Redis sends keyspace notifications ({flags}) that Flo does not send: {remedy}"


def _events_in(flags: str) -> set[str]:
    """Each class of events with each kind of channel."""
    letters = set(flags.replace("A", _ALL_EVENTS))
    return {channel + each for channel in letters & {*"KE"} for each in letters - {*"KE"}}


def _databases(
    target: RedisConnection, fields: dict[str, str], copied: Collection[int]
) -> Iterator[str]:
    used = {int(name[2:]) for name in fields if re.fullmatch("db[0-9]{1,9}", name)}
    count = int(_setting_of(target, "databases") or 0)
    if count and (beyond := sorted(each for each in used - {*copied} if each >= count)):
        yield (
            f"Redis also has keys in database {', '.join(map(str, beyond))}, and Flo has only 0 to"
            f" {count - 1}: copy each with --db and --into, and change its clients"
        )


def _extensions(source: RedisConnection, info: str, fields: dict[str, str]) -> Iterator[str]:
    if modules := re.findall(r"^module:name=([\w.-]+)", info, re.MULTILINE):
        yield (
            f"Redis has modules ({', '.join(modules)}), and Flo has none: keys of their types are"
            " not copied, so store their content in plain types first"
        )
    if fields.get("number_of_functions", "0") != "0":
        yield "Redis has functions, which are not copied: run their code with EVAL, not FCALL"
    users = _ask(source, "ACL", "USERS")
    if isinstance(users, list) and len(users) > 1:
        yield (
            f"Redis has {len(users):,} users, which are not copied: create an API key for each "
            "with flo key create, and use it as the password of that user's clients"
        )
