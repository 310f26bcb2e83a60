"""Applies the log to a state that has lost rows. A command that fails for that is reported."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from struct import error as struct_error

from cluster.partition.reads import BUGS
from cluster.primitives.context import Context
from cluster.primitives.table import RULES
from cluster.restore.dropped import operation_name
from cluster.restore.salvage.losses import named
from cluster.state.commands import (
    CODE_AT,
    NAMES_END,
    NAMESPACE_AT,
    SESSION_UNKNOWN,
    STATUS_AT,
    DecodedCommand,
    Result,
    decode_entry,
    deferred_by,
    encode_entry,
)
from cluster.state.errors import CorruptState
from cluster.state.machine import StateMachine
from cluster.state.overlay import Overlay
from cluster.state.parts import drop_parts, join_parts, stage_part
from cluster.state.store import Store, WriteTransaction
from cluster.storage.records import (
    COMMANDS_KIND,
    JOIN_KIND,
    LEVEL_KIND,
    NOOP_KIND,
    PART_KIND,
    RENUMBER_KIND,
    RaftLogEntry,
)
from flo.wire.status import Reason

INCONSISTENT = (CorruptState, AssertionError, StopIteration, struct_error, *BUGS)
"""What code may raise that relies on a lost row."""


class SalvageLogReplayer:
    """With `lacks_sessions`, the commands of unknown sessions run too."""

    def __init__(
        self, context: Context, lose: Callable[[str], None], *, lacks_sessions: bool
    ) -> None:
        self._lose = lose
        self._context = context
        self._lacks_sessions = lacks_sessions
        self._ran: set[tuple[int, int]] = set()
        rules = RULES._replace(
            handlers={code: partial(self._command, each) for code, each in RULES.handlers.items()},
            timers={kind: partial(_timer, each) for kind, each in RULES.timers.items()},
        )
        self.machine = StateMachine(rules, context)

    def apply(self, store: Store, entries: Iterable[RaftLogEntry]) -> None:
        machine = self.machine
        with store.write() as txn:
            changes = Overlay(txn)
            for entry in entries:
                payload = self._payload(changes, entry)
                # What is left to fail is the cleanup after the commands.
                with suppress(*INCONSISTENT):
                    machine.apply(changes, entry.index, payload)
                machine.applied_index = entry.index
            self._flush(changes)
            changes.write_late()
            changes.write_to(txn)

    def _flush(self, txn: WriteTransaction) -> None:
        """Only what a rebuild reads: other counts may have become negative."""
        context = self._context
        for records in (context.queues, context.streams, context.groups, context.functions):
            try:
                records.flush(txn)
            except INCONSISTENT:
                records.load()
                self._lose("recent changes of queues, streams, groups or functions")

    def _payload(self, txn: WriteTransaction, entry: RaftLogEntry) -> bytes:
        kind, content, payload = entry.data[0], entry.data[1:], b""
        if kind == COMMANDS_KIND:
            payload = content
        elif kind == PART_KIND:
            stage_part(txn, content)
        elif kind == NOOP_KIND:
            drop_parts(txn)
        elif kind == LEVEL_KIND:
            self.machine.raise_level(txn, content)
        elif kind == RENUMBER_KIND:
            self.machine.renumber(txn, content)
        elif kind == JOIN_KIND:
            try:
                payload = join_parts(txn, content)
            except CorruptState:
                self._lose(f"the large request in log entry {entry.index}")
        return self._without_lost_sessions(payload) if payload and self._lacks_sessions else payload

    def _without_lost_sessions(self, payload: bytes) -> bytes:
        stamp_ms, commands = decode_entry(payload, RULES.field_counts)
        kept = []
        for command in commands:
            code, session, sequence, _, *arguments = command
            known = self.machine.context.sessions.recall(session, sequence, stamp_ms)
            if not session or known != (SESSION_UNKNOWN,):
                kept.append(command)
            elif (session, sequence) not in self._ran:
                self._ran.add((session, sequence))
                kept.append((code, 0, 0, 0, *arguments))
        return encode_entry(stamp_ms, kept, deferred_by(payload))

    def _command(
        self, run: Callable[..., Result], context: Context, command: DecodedCommand
    ) -> Result:
        try:
            result = run(context, command)
        except INCONSISTENT:
            self._lose(f"{self._name(command)}, or a part of it: it depends on a lost row")
            return (int(Reason.INTERNAL),)
        if result[STATUS_AT] in (Reason.CAS_MISMATCH, Reason.CONDITION_FAILED):
            self._lose(f"possibly {self._name(command)}: its precondition failed during replay")
        return result

    def _name(self, command: DecodedCommand) -> str:
        what = operation_name(command[CODE_AT])
        names = [
            each[:200] for each in list(command)[NAMESPACE_AT:NAMES_END] if isinstance(each, bytes)
        ]
        if len(names) == 2:
            what = named(f"{what} of", b"\x00".join(names))
        return f"{what} in log entry {self.machine.applied_index + 1}"


def _timer(run: Callable[..., None], context: Context, what: bytes) -> None:
    with suppress(*INCONSISTENT):  # The rebuilt state gets new timers.
        run(context, what)
