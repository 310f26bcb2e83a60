"""The system keys that tell all workers where timed-out code still runs.

A marker is `timed-out/<scope>/<random>` in the run's partition, and has a time to live. It has no
home, so exports leave it out.
"""

import json
from hashlib import blake2b
from os import urandom

from flo.functions._store import system_keys
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeyChange, SystemKeyPage, SystemKeysRead
from flo.wire.messages.engine_terms import value_at
from flo.wire.messages.run import Task
from flo.wire.messages.run_rules import RunSchedulingRules

_CUT = b"timed-out/cut-"


def scope_of(task: Task, rules: RunSchedulingRules) -> bytes:
    """The prefix of the markers of a run, or with a limit of concurrency, of the run's key."""
    name = b"%b\0%b" % (task.function, _key_of(task, rules)) if rules.concurrency else task.run
    return b"timed-out/%b/" % blake2b(name, digest_size=16).hexdigest().encode()


def scope_of_cut(run: bytes) -> bytes:
    """That of any code which has outlasted its task. Only rollbacks wait for these."""
    return b"%b%b/" % (_CUT, run.hex().encode())


async def runs_with_cut_code(gateway: Gateway) -> list[bytes]:
    return [
        bytes.fromhex(row.key.removeprefix(_CUT).partition(b"/")[0].decode())
        for partition in range(gateway.partition_count)
        for row in await system_keys.scan(gateway, partition, _CUT)
    ]


def _key_of(task: Task, rules: RunSchedulingRules) -> bytes:
    try:
        return (rules.key and value_at(json.loads(task.input), rules.key)) or b""
    except (ValueError, RecursionError):
        return b""


def new_marker(scope: bytes) -> bytes:
    return scope + urandom(8).hex().encode()


async def put(gateway: Gateway, slot: int, marker: bytes, ttl_ms: int) -> None:
    await system_keys.commit(gateway, slot, {}, (SystemKeyChange(marker, b"", ttl_ms),))


async def delete(gateway: Gateway, slot: int, marker: bytes) -> None:
    await system_keys.commit(gateway, slot, {}, (SystemKeyChange(marker, None),))


async def exist(gateway: Gateway, slot: int, scope: bytes) -> bool:
    page: SystemKeyPage = await gateway.ask(SystemKeysRead(gateway.namespace, slot, scope), slot)
    return bool(page.rows)
