"""The table of all operations, and look-ups in it.

A new primitive adds its rows to `OPERATIONS`, and its timers to `RULES` if it has any. No other
part of the server names an operation, except those that are sent to several partitions at once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.levels import ACCESS, EXCUSED_LEASES, FIRST, FREEZES, NEWEST
from cluster.primitives.context import Context
from cluster.primitives.group.lease import lease_due
from cluster.primitives.group.operations import GROUP_OPERATIONS
from cluster.primitives.group.rows import ENTRY_TIMER, LEASE_TIMER
from cluster.primitives.group.work import entry_due
from cluster.primitives.kv.operations import KV_OPERATIONS
from cluster.primitives.operation import Operation
from cluster.primitives.queue.dedup import dedup_due
from cluster.primitives.queue.moves import message_due
from cluster.primitives.queue.operations import QUEUE_OPERATIONS
from cluster.primitives.queue.rows import DEDUP_TIMER, MESSAGE_TIMER
from cluster.primitives.redis.layouts import EFFECTS_COMMANDS_AT
from cluster.primitives.redis.operations import REDIS_OPERATIONS
from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.redis.unconfirmed import SETTLE_POPS, holder_due
from cluster.primitives.redis.unconfirmed_rows import HOLDER_TIMER
from cluster.primitives.runs.lanes import LANE_TIMER
from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from cluster.primitives.runs.operations import ENGINE_OPERATIONS, RUN_OPERATIONS, run_due
from cluster.primitives.runs.record import REJOIN_TIMER, RUN_TIMER
from cluster.primitives.runs.stopped_code import lane_or_place_due
from cluster.primitives.stream.layouts import STREAM_TRIM, TRIM_DRY_RUN_AT
from cluster.primitives.stream.operations import STREAM_OPERATIONS
from cluster.primitives.stream.trim import AGE_TIMER, age_due
from cluster.primitives.transaction.layouts import ranges_of
from cluster.primitives.transaction.operations import TRANSACTION_OPERATIONS
from cluster.primitives.transfer.operations import TRANSFER_OPERATIONS
from cluster.primitives.transfer.rejoining import rejoin_due
from cluster.primitives.usage.operations import USAGE_OPERATIONS
from cluster.state.commands import ARGUMENTS_AT, CODE_AT, OPEN_SESSION, TOKEN_AT
from cluster.state.fields import HEAD, U64, Number, is_row
from cluster.state.freeze import FREEZE
from cluster.state.machine import OperationHandlers, StateMachine
from flo.wire.registry import OPS
from flo.wire.runs.run_ops import COMMIT_IF

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence, Sized

    from cluster.primitives.operation import Topics
    from cluster.state.commands import Command, OpenSessionCommand, Result
    from cluster.state.fields import Layout


def _open_session(context: Context, command: OpenSessionCommand) -> Result:
    """Opens a session. A repeated command with the same token returns the same session."""
    return context.sessions.open(command[TOKEN_AT], may_hide=context.level >= ACCESS)


def _freeze(context: Context, command: tuple[int, int, int, int, int, int]) -> Result:
    _, _, _, _, serial, is_on = command
    now_ms = context.stamp_ms if context.level >= EXCUSED_LEASES else 0
    return context.freeze.order(context.txn, serial, is_on=is_on == 1, now_ms=now_ms)


OPERATIONS: Final = (
    Operation(OPEN_SESSION, "write", (U64,), _open_session, requests=()),
    Operation(FREEZE, "write", (U64, Number(0, 1)), _freeze, requests=(), level=FREEZES),
    *KV_OPERATIONS,
    *TRANSACTION_OPERATIONS,
    *QUEUE_OPERATIONS,
    *STREAM_OPERATIONS,
    *GROUP_OPERATIONS,
    *RUN_OPERATIONS,
    *ENGINE_OPERATIONS,
    *REDIS_OPERATIONS,
    *TRANSFER_OPERATIONS,
    *USAGE_OPERATIONS,
)

COMMANDS: Final = {each.code: each for each in OPERATIONS if each.is_write}
READS: Final = {each.code: each for each in OPERATIONS if not each.is_write}
REQUESTS: Final = {
    OPS[code].request: each
    for each in OPERATIONS
    for code in ((each.code,) if each.requests is None else each.requests)
}
"""By request type: requests for one key, queue, stream, function or run."""
SINCE: Final = {
    code: each.level for code, each in COMMANDS.items() if each.level > FIRST or each.needs
}
"""The level that a partition needs before a command may be written to its log."""
FINDS: Final = {code: each.finds for code, each in COMMANDS.items() if each.finds}
"""See `Operation.finds`."""
SHARED_LIMIT_AT: Final = {
    code: each.rows_at - ARGUMENTS_AT
    for code, each in COMMANDS.items()
    if each.shares and each.rows_at
}
"""The index of the limit among the arguments; see `Operation.shares`."""
FAILS: Final = {code: each.fails for code, each in COMMANDS.items() if each.fails}
"""See `Operation.fails`."""
AFTER_WAITING: Final = {
    code: each.after_waiting for code, each in (COMMANDS | READS).items() if each.after_waiting
}
"""See `Operation.after_waiting`."""
CONSUMES: Final = {code: each.consumes for code, each in COMMANDS.items() if each.consumes}
"""See `Operation.consumes`."""

_LAYOUTS: dict[object, Layout] = {code: (*HEAD, *each.layout) for code, each in COMMANDS.items()}
_ROWS_AT: dict[object, int] = {
    code: each.rows_at for code, each in COMMANDS.items() if each.rows_at is not None
}
_COSTS: dict[object, int] = {
    code: each.cost_bytes for code, each in COMMANDS.items() if each.cost_bytes
}
_NEEDS: Final = {code: each.needs for code, each in COMMANDS.items() if each.needs}
_TOPICS: Final = {each.code: each.waits_for for each in OPERATIONS if each.waits_for}
_ANNOUNCING: Final = {code: each.announces for code, each in COMMANDS.items() if each.announces}
_SCRIPTED: Final[dict[object, Callable[..., bool]]] = {
    code: each.is_scripted for code, each in COMMANDS.items() if each.is_scripted
}
_LISTS_AT: Final[dict[object, tuple[int, ...]]] = {
    code: each.lists_at for code, each in COMMANDS.items()
}

_NESTED_BYTES: Final = 512
_ROW_BYTES: Final = 128
"""Cost of a row that a command touches, as the bytes of a value that cost as much: 5 to 10 us."""


def is_command(command: Sequence[object]) -> bool:
    """Whether this version knows the command: only then may it be written to the log.

    This also checks types and ranges, since an invalid command in the log would stop every replica.
    """
    layout = _LAYOUTS.get(command[CODE_AT]) if command else None
    return layout is not None and is_row(command, layout)


def level_of(command: Command) -> int:
    """The level that a partition needs for a command whose code is in `SINCE`."""
    code = cast(int, command[CODE_AT])
    needs = _NEEDS.get(code)
    return SINCE[code] if needs is None else needs(command)


def is_read(code: int, args: Sequence[object]) -> bool:
    """Whether this version knows the read; another node may have sent anything."""
    operation = READS.get(code)
    return operation is not None and is_row(args, operation.layout)


def topics_of(code: int, args: Sequence[object]) -> Topics | None:
    """The topics that a call with these arguments waits for; None for an operation that never
    blocks."""
    topics = _TOPICS.get(code)
    return None if topics is None else topics(args)


def announced_by(commands: list[Command]) -> dict[bytes, int]:
    """How often commands announce each topic; see `Operation.announces`."""
    topics: dict[bytes, int] = {}
    for command in commands:
        announces = _ANNOUNCING.get(cast(int, command[CODE_AT]))
        if announces is not None:
            for topic in announces(command):
                topics[topic] = topics.get(topic, 0) + 1
    return topics


def is_scripted(command: Command) -> bool:
    """See `Operation.is_scripted`."""
    test = _SCRIPTED.get(command[CODE_AT])
    return test is not None and test(command)


def takes_turns(code: int) -> bool:
    """Whether blocked calls must queue; see `Operation.takes_turns`."""
    operation = COMMANDS.get(code)
    return operation is not None and operation.takes_turns


def rows_of(command: tuple[object, ...]) -> int:
    """Approximate number of further messages, records or keys that a command may touch."""
    place = _ROWS_AT.get(command[CODE_AT])
    if place is None:
        return 0
    rows = command[place]
    return rows if isinstance(rows, int) else len(cast("Sized", rows))


def work_of(command: tuple[object, ...]) -> int:
    """The cost of applying a command beside its own size, as the bytes of a value that cost as
    much.

    Commands that name thousands of rows are small. Without this, so many of them would fit in one
    log entry that the node would stop for seconds.
    """
    work = _COSTS.get(command[CODE_AT], 0) + _ROW_BYTES * rows_of(command)
    for place in _LISTS_AT.get(command[CODE_AT], ()):
        work += _NESTED_BYTES * len(cast("Sized", command[place]))
    if command[CODE_AT] == COMMIT_IF:
        work += _ROW_BYTES * sum([count for _, _, _, count, _ in ranges_of(command)])
    return work


def _runs_frozen(command: tuple[object, ...]) -> bool:
    """Posts and confirmations of pops belong to writes from before the freeze. A script without
    effects is a read, and so is the dry run of a trim, with which clients count records."""
    if command[CODE_AT] == EFFECTS:
        return not command[EFFECTS_COMMANDS_AT]
    if command[CODE_AT] == STREAM_TRIM:
        return bool(command[TRIM_DRY_RUN_AT])
    return command[CODE_AT] in (FREEZE, OPEN_SESSION, DELIVER, DELIVERED, SETTLE_POPS)


RULES: Final = OperationHandlers(
    handlers={code: each.run for code, each in COMMANDS.items()},
    field_counts={code: ARGUMENTS_AT + len(each.layout) for code, each in COMMANDS.items()},
    timers={
        MESSAGE_TIMER: message_due,
        DEDUP_TIMER: dedup_due,
        AGE_TIMER: age_due,
        ENTRY_TIMER: entry_due,
        LEASE_TIMER: lease_due,
        RUN_TIMER: run_due,
        REJOIN_TIMER: rejoin_due,
        LANE_TIMER: lane_or_place_due,
        HOLDER_TIMER: holder_due,
    },
    rows_of=rows_of,
    runs_frozen=_runs_frozen,
    before_timers=EFFECTS,
)


def new_machine(
    rules: OperationHandlers = RULES,
    newest_level: int = NEWEST,
    *,
    partition: int = 0,
    partition_count: int = 1,
) -> StateMachine:
    """Creates the state machine of a partition, which needs its place to address posts."""
    return StateMachine(rules, Context(partition, partition_count), newest_level=newest_level)
