"""The marks of a run's steps: which code, and which arguments, each was stored for.

They are a part of the run's memo, which every release keeps and none shows. The form never changes:

    the names of code with a newline after each, NUL, four bytes for each step by its number

The first of the four is 0 for no mark, 1 for one without code, and else 2 + the index of a name.
The other three are the digest. A first line of digits is no name, but `StepFingerprints.inserted`.
`@strict` among the names says that the run is strict, and `@timeouts` that its timeouts of asyncio
are durable. A name that begins with `@progress ` has the run's progress; it is replaced in its
place, so that the indexes of the others stay. So is one that begins with `@arguments `, which has
the text of `argument_digests`, and one that begins with `@begun `, which has that of `begun_steps`.

A report replaces the whole memo, so a long run's rows move to its notes, in pages of 200 steps.
A first line `@pages N` says that the memo's rows begin behind N pages. Such a note has the page's
number, a space, and its rows in base85. Of two notes for one page the later counts.
"""

from base64 import b85decode, b85encode
from collections.abc import Iterable
from typing import NamedTuple

from flo.functions._store.argument_digests import ArgumentDigests
from flo.wire.messages.run import RunHistoryEntry
from flo.wire.messages.run_memos import ARGUMENTS_NOTE, MARKS_BYTES_MAX
from flo.wire.messages.run_memos import PAGE_NOTE as PAGE_NOTE
from flo.wire.run_terms import STEPS_MAX
from flo.wire.tuples import build

DIGEST_BYTES = 3
_SIZE = 1 + DIGEST_BYTES
_NAMES_MAX = 254
_LINE_BYTES = 6
_STRICT = b"@strict"
_TIMEOUTS = b"@timeouts"
_PROGRESS = b"@progress "
_BEGUN = b"@begun "
_PAGES = b"@pages "
_ARGUMENTS = b"@arguments "
PAGE_STEPS = 200
"""The note of so many is never cut."""
_PAGE_BYTES = PAGE_STEPS * _SIZE


class StepFingerprint(NamedTuple):
    code: bytes = b""
    """`module:qualified name`; empty if only the step's name counts."""
    digest: bytes = bytes(DIGEST_BYTES)

    @property
    def argument_digests(self) -> bytes:
        """Only the mark of a new step has them."""
        return b""


PLAIN = StepFingerprint()
"""Of a step that has neither code nor arguments, such as a sleep."""


class StepFingerprints:
    __slots__ = ("_arguments", "_names", "_rows", "_stale", "inserted", "is_changed", "pages")

    def __init__(self, data: bytes) -> None:
        names, _, rows = data.partition(b"\0")
        self._names = names.split(b"\n")[:-1]
        self.pages = 0
        """How many are in notes. Their steps have no marks until `restore`."""
        if names.startswith(_PAGES):
            self.pages = int(self._names.pop(0).removeprefix(_PAGES))
            rows = bytes(self.pages * _PAGE_BYTES) + rows
        self._stale: tuple[int, ...] = ()
        """Pages that have changed since their note was written."""
        has_number = self._names and self._names[0].isdigit()
        self.inserted = int(self._names.pop(0)[:_LINE_BYTES]) if has_number else 0
        """From this number on, code has added steps before it had asked for the last stored one."""
        self._rows = bytearray(rows)
        self.is_changed = False
        self._arguments: ArgumentDigests | None = None
        if _ARGUMENTS in names:
            for at, name in enumerate(self._names):
                if name.startswith(_ARGUMENTS):
                    self._arguments = ArgumentDigests(name.removeprefix(_ARGUMENTS))
                    self._names[at] = _ARGUMENTS

    @property
    def is_strict(self) -> bool:
        return _STRICT in self._names

    @property
    def has_durable_timeouts(self) -> bool:
        return _TIMEOUTS in self._names

    def make_strict(self) -> None:
        self._names.append(_STRICT)

    def make_timeouts_durable(self) -> None:
        if _TIMEOUTS not in self._names:
            self._names.append(_TIMEOUTS)

    @property
    def progress(self) -> bytes:
        found = (each for each in self._names if each.startswith(_PROGRESS))
        return next(found, b"").removeprefix(_PROGRESS)

    def set_progress(self, data: bytes) -> None:
        """Does nothing if the names leave no space. `data` has neither a newline nor a NUL."""
        old, line = self.progress, _PROGRESS + data
        if data == old or self._size_for(STEPS_MAX) + len(line) >= MARKS_BYTES_MAX:
            return
        if old:
            self._names[self._names.index(_PROGRESS + old)] = line
        else:
            self._names.append(line)
        self.is_changed = True

    @property
    def begun(self) -> bytes:
        return next((it for it in self._names if it.startswith(_BEGUN)), b"").removeprefix(_BEGUN)

    def set_begun(self, data: bytes) -> None:
        if old := self.begun:
            self._names[self._names.index(_BEGUN + old)] = _BEGUN + data
        else:
            self._names.append(_BEGUN + data)
        self.is_changed |= data != old

    def size_for(self, count: int) -> int:
        """Their bytes with so many steps."""
        return self._size_for(count) + (0 if self._arguments is None else self._arguments.size)

    def _size_for(self, count: int) -> int:
        return 1 + _LINE_BYTES + sum(map(len, self._names)) + len(self._names) + count * _SIZE

    def get(self, number: int) -> StepFingerprint | None:
        row = self._rows[number * _SIZE : (number + 1) * _SIZE]
        name_number = row[0] if len(row) == _SIZE else 0
        if not 0 < name_number < len(self._names) + 2:
            return None
        return build(
            StepFingerprint,
            (self._names[name_number - 2] if name_number > 1 else b"", bytes(row[1:])),
        )

    def argument_digests(self, number: int) -> bytes:
        return b"" if self._arguments is None else self._arguments.get(number)

    def put(self, number: int, mark: StepFingerprint | None) -> None:
        rows, at = self._rows, number * _SIZE
        if len(rows) < at:
            rows += bytes(at - len(rows))
        row = bytes(_SIZE) if mark is None else b"%c%b" % (self._index(mark.code), mark.digest)
        rows[at : at + _SIZE] = row
        if mark is not None and (digests := mark.argument_digests):
            if self._arguments is None:
                self._arguments = ArgumentDigests()
                self._names.append(_ARGUMENTS)
            self._arguments.put(number, digests)
        self.is_changed = True
        if self.pages and (page := number // PAGE_STEPS) < self.pages and page not in self._stale:
            self._stale += (page,)

    def restore(self, notes: Iterable[RunHistoryEntry]) -> None:
        for note in notes:
            if note.kind == PAGE_NOTE:
                page, _, text = note.detail.partition(b" ")
                at = int(page) * _PAGE_BYTES
                self._rows[at : at + _PAGE_BYTES] = b85decode(text)
            elif note.kind == ARGUMENTS_NOTE and self._arguments is not None:
                self._arguments.restore(note)

    def page_out(self, count: int) -> tuple[int, tuple[RunHistoryEntry, ...]]:
        """The number of full pages among so many steps, and the notes that they still need."""
        pages = max(self.pages, min(count // PAGE_STEPS, len(self._rows) // _PAGE_BYTES))
        notes = tuple(map(self._note, (*self._stale, *range(self.pages, pages))))
        if self._arguments is not None:
            notes = (*self._arguments.notes_before(pages * PAGE_STEPS), *notes)
        return pages, notes

    def confirm(self, pages: int) -> None:
        """The notes of `page_out` are stored."""
        self.pages, self._stale = pages, ()
        if self._arguments is not None:
            self._arguments.drop_before(pages * PAGE_STEPS)

    def _note(self, page: int) -> RunHistoryEntry:
        rows = self._rows[page * _PAGE_BYTES : (page + 1) * _PAGE_BYTES]
        return RunHistoryEntry(PAGE_NOTE, b"%d %b" % (page, b85encode(rows)))

    def cut(self, count: int) -> None:
        """Forgets those of steps that were not stored after all."""
        del self._rows[count * _SIZE :]
        if self._arguments is not None:
            self._arguments.cut(count)

    def _index(self, code: bytes) -> int:
        names = self._names
        if code in names:
            return names.index(code) + 2
        is_full = (
            len(names) >= _NAMES_MAX or self._size_for(STEPS_MAX) + len(code) >= MARKS_BYTES_MAX
        )
        if not code or is_full or b"\n" in code or 0 in code:
            return 1
        names.append(code)
        return len(names) + 1

    def encode(self, pages: int = 0) -> bytes:
        """Without the rows of so many pages."""
        lines = [b"%d" % self.inserted, *self._names] if self.inserted else self._names
        if self._arguments is not None:
            lines = lines.copy()
            lines[lines.index(_ARGUMENTS)] += self._arguments.encode(pages * PAGE_STEPS)
        if pages:
            lines = [b"%b%d" % (_PAGES, pages), *lines]
            return b"\n".join([*lines, b"\0"]) + self._rows[pages * _PAGE_BYTES :]
        return b"\n".join([*lines, b"\0"]) + self._rows if lines or self._rows else b""
