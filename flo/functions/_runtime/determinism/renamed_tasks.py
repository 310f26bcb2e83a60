"""Finds the stored task of a branch whose coroutine has got another name.

A replay goes by names. If it comes to rest where new work would repeat a step of another task, the
pairs of tasks that are unique are stored as aliases, and the run is replayed with them.
"""

import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from flo.functions._runtime.determinism.progress import path_of
from flo.functions._runtime.task.journal import Journal, JournalStepEntry
from flo.functions._store.step_ids import COMPENSATE, TASKS
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import StepKind, StepStatus

_WAIT_FOR_HAS_TASK = sys.version_info < (3, 12)
"""Since then its coroutine runs in the caller's task."""
_VALUE, _DONE = StepKind.VALUE.value, StepStatus.DONE.value
_HASHED = re.compile(rb"[0-9a-f]{32}")


class Origin(NamedTuple):
    """A task, or a timeout, which may stand for the task of a `wait_for`."""

    name: bytes
    """The path that it has without an alias."""
    path: bytes
    parent: "Origin | None"
    turn: int
    """That of the latest end which the code had seen at its beginning."""
    is_timeout: bool = False


class _NewStep(NamedTuple):
    id: bytes
    name: bytes
    digest: bytes | None
    base: bytes
    """The path of the innermost task around it that has stored steps."""
    child: Origin | None
    """The task below that one."""
    timeout: Origin | None
    turn: int


class RenamedTasks:
    """For one replay of a run that has steps."""

    def __init__(self, journal: Journal) -> None:
        self._journal, self._ids = journal, list(journal.stored)
        self._aliases: dict[bytes, bytes] = {}
        self._names: dict[bytes, bytes] = {}
        """Those of the tasks so far, by their paths."""
        self._new: list[_NewStep] = []
        self._paths: set[bytes] = set()
        self._by_name: defaultdict[bytes, list[JournalStepEntry]] = defaultdict(list)
        self.is_unverified = self._ids[-1].startswith(TASKS)
        """The run has not continued since its latest aliases."""
        while entry := journal.stored.pop(b"%b%d" % (TASKS, len(self._aliases)), None):
            paths = entry.step.output.split(b"\0")
            self._aliases.update(zip(paths[::2], paths[1::2], strict=True))

    def path_for(self, name: bytes, parent: bytes, *, is_timeout: bool) -> bytes:
        """If an earlier task has taken the path, the two change places."""
        if is_timeout and (_WAIT_FOR_HAS_TASK or name not in self._aliases):
            return parent
        path = self._aliases.get(name, name)
        if path == parent:
            return parent if _WAIT_FOR_HAS_TASK else name
        path = self._names.get(path, path)
        if self._journal.stored or self._aliases:
            self._names.setdefault(path, name)
        return path

    def note(
        self, step_id: bytes, name: bytes, digest: bytes | None, origin: Origin, turn: int
    ) -> None:
        """The code asks for a step whose id the run lacks. Without a digest, any arguments fit."""
        stored, child, timeout = self._journal.stored, None, None
        if not self._paths:
            self._index()
        others = COMPENSATE + step_id, step_id + b".0", step_id + b".1"
        if name not in self._by_name or any(each in stored for each in others):
            return
        while origin.parent and origin.path not in self._paths:
            child, origin = origin, origin.parent
        if origin.is_timeout and origin.parent and origin.path == origin.parent.path:
            timeout = origin
        if child or not (timeout and _WAIT_FOR_HAS_TASK):
            turn = (child or timeout or origin._replace(turn=turn)).turn
            self._new.append(_NewStep(step_id, name, digest, origin.path, child, timeout, turn))

    def _index(self) -> None:
        self._paths.add(b"")
        for each in self._ids:
            path = each.removeprefix(COMPENSATE)
            while (path := path[: path.rfind(b"/", 0, -1) + 1]) not in self._paths:
                self._paths.add(path)
        for entry in self._journal.stored.values():
            if entry.step.kind != StepKind.TRY:
                self._by_name[entry.step.name].append(entry)

    @property
    def may_repeat(self) -> bool:
        """Whether the code has asked for a step that another task has stored."""
        while self._new and not any(self._repeated_by(self._new[-1])):
            self._new.pop()
        return bool(self._new)

    @property
    def new_ids(self) -> set[bytes]:
        return {each.id for each in self._new}

    def _repeated_by(self, new: _NewStep) -> Iterator[tuple[JournalStepEntry, bytes]]:
        """Each with its path below the base."""
        journal, own = self._journal, new.child.name.rpartition(b"#")[0] if new.child else None
        for entry in self._by_name[new.name]:
            number, step_id = entry.number or 0, entry.step.id.removeprefix(COMPENSATE)
            if journal.stored.get(entry.step.id) is not entry or 0 < entry.turn <= new.turn:
                continue
            mark = journal.marks.get(number)
            if mark and new.digest not in (None, mark.digest):
                continue
            if any(number in each for each in journal.given_up):
                continue
            if not step_id.startswith(new.base):
                if new.child and _HASHED.match(step_id):
                    yield entry, b""
            elif below := path_of(step_id.removeprefix(new.base)):
                task = new.base + _first(below)
                if task not in self._names and task.rpartition(b"#")[0] != own:
                    yield entry, below
            elif new.child:
                yield entry, b""

    def _pairs_of(self, new: _NewStep) -> Iterator[tuple[bytes, bytes]]:
        depth = _depth(path_of(new.id.removeprefix(new.base)))
        for _, below in self._repeated_by(new):
            deeper = _depth(below) - depth
            if deeper == 0 and new.child and below:
                yield new.child.name, new.base + _first(below)
            elif deeper == 1 and new.timeout and not _WAIT_FOR_HAS_TASK:
                yield new.timeout.name, new.base + _first(below)
            elif deeper == -1 and new.timeout and new.child and _WAIT_FOR_HAS_TASK:
                yield new.child.name, new.base

    def resolve(self, wanted: set[bytes], *, is_final: bool) -> NewStep | JournalStepEntry | None:
        """Returns a step with new aliases, or else a stored step that would be repeated.

        `wanted` has the ids that the code still wants to add. With `is_final` no branch is late.
        """
        live = [each for each in self._new if {each.id, COMPENSATE + each.id} & wanted]
        fitting: dict[bytes, set[bytes]] = {}
        for new in self._new if is_final else live:
            pairs = list(self._pairs_of(new))
            for name in {name for name, _ in pairs} - self._aliases.keys():
                paths = {path for each, path in pairs if each == name}
                fitting[name] = fitting.get(name, paths) & paths
        claims = Counter(path for paths in fitting.values() for path in paths)
        unique = [(it, *paths) for it, paths in fitting.items() if [*map(claims.get, paths)] == [1]]
        if not unique or self._journal.count >= self._journal.steps_max:
            self._new = live
            return next((entry for new in live for entry, _ in self._repeated_by(new)), None)
        step_id, output = b"%b%d" % (TASKS, len(self._aliases)), b"\0".join(sum(unique, ()))
        return NewStep(step_id, b"renamed tasks", _VALUE, _DONE, output)


def _first(path: bytes) -> bytes:
    return path[: path.index(b"/") + 1]


def _depth(path: bytes) -> int:
    return path.count(b"()#")
