"""Commands that run and store scripts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import SCRIPTS
from cluster.primitives.redis.command import NO_KEYS, Command, counted_keys
from cluster.primitives.redis.lua.sandbox import sandbox, sha_of
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    OK,
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    shown,
)
from cluster.primitives.redis.scripts.host import Script
from cluster.primitives.redis.scripts.store import BY_EVAL, BY_LOAD, ScriptStore, is_stored

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.lua.sandbox import Sandbox
    from cluster.primitives.redis.scripts.host import CommandCallback, ScriptHost
    from cluster.primitives.redis.scripts.stopwatch import Stopwatch

TEXT_BYTES_MAX: Final = 1 << 20
_SHA_BYTES: Final = 40
_NO_SCRIPT: Final = "NOSCRIPT No matching script. Please use EVAL."
_NO_WRITES: Final = b"no-writes"
_FLAGS: Final = (_NO_WRITES, b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys")
_SHEBANG_BYTES_MAX: Final = 1024


class _ScriptCompilation(Script):
    """It counts as a script, since it takes a script's time."""

    def __init__(self, box: Sandbox, sha: bytes, text: bytes) -> None:
        self._box = box
        self._sha = sha
        self._text = text

    def run(self, call: CommandCallback, watch: Stopwatch) -> bytes:
        text, writes = self._text, _declares_writes(self._text)
        body = text if writes is None else text[text.index(b"\n") :]
        self._box.compile(self._sha, body, watch, writes=writes)
        return OK


class _ScriptExecution(Script):
    def __init__(self, db: Database, box: Sandbox, sha: bytes, words: tuple[Words, Words]) -> None:
        self._box = box
        self._db = db
        self._sha = sha
        self._words = words

    def run(self, call: CommandCallback, watch: Stopwatch) -> bytes:
        db = self._db
        return self._box.run(self._sha, self._words, call, watch, resp3=db.resp3, rng=db.rng)


def _declares_writes(text: bytes) -> bool | None:
    """What a first line such as `#!lua flags=no-writes` says; None without one."""
    if not text.startswith(b"#!"):
        return None
    end = text.find(b"\n", 0, _SHEBANG_BYTES_MAX)
    if end < 0:
        raise CommandError("ERR Invalid script shebang")
    options = text[:end].split()
    if options[0] != b"#!lua":
        raise CommandError(f"ERR Unexpected engine in script shebang: {shown(options[0])}")
    flags: list[bytes] = []
    for option in options[1:]:
        if not option.startswith(b"flags="):
            raise CommandError(f"ERR Unknown lua shebang option: {shown(option)}")
        flags += option[6:].split(b",") if option[6:] else []
        for flag in flags:
            if flag not in _FLAGS:
                raise CommandError(f"ERR Unexpected flag in script shebang: {shown(flag)}")
    return _NO_WRITES not in flags


def _scripting(db: Database) -> ScriptHost:
    assert db.scripting is not None, "a Redis script command ran without a Lua interpreter"
    return db.scripting


def _check_length(text: bytes) -> None:
    if len(text) > TEXT_BYTES_MAX:
        raise CommandError(f"ERR the script has {len(text)} bytes: at most {TEXT_BYTES_MAX}")


def _compile(db: Database, box: Sandbox, text: bytes) -> bytes:
    """Returns the SHA."""
    _check_length(text)
    sha = sha_of(text)
    if sha not in box.compiled:
        _scripting(db).run(db, _ScriptCompilation(box, sha, text), may_write=False)
    return sha


def _keys_and_arguments(words: Words) -> tuple[Words, Words]:
    count = 1 if words[2] == b"1" else to_int(words[2])
    if count > len(words) - 3:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return words[3 : 3 + count], words[3 + count :]


def _execute(
    db: Database, box: Sandbox, sha: bytes, words: tuple[Words, Words], may_write: bool
) -> bytes:
    writes = box.compiled[sha].writes
    if writes and not may_write:
        raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
    script = _ScriptExecution(db, box, sha, words)
    return _scripting(db).run(db, script, may_write=may_write and writes is not False)


def _eval(db: Database, words: Words) -> bytes:
    given, box = _keys_and_arguments(words), sandbox()
    sha = _compile(db, box, words[1])
    if not is_stored(db, sha):
        _scripting(db).run_effect(db, (b"flo.script", words[1], BY_EVAL))
    return _execute(db, box, sha, given, True)


def _eval_ro(db: Database, words: Words) -> bytes:
    given, box = _keys_and_arguments(words), sandbox()
    return _execute(db, box, _compile(db, box, words[1]), given, False)


def _run_stored(db: Database, words: Words, may_write: bool) -> bytes:
    if len(words[1]) != _SHA_BYTES:
        raise CommandError(_NO_SCRIPT)
    sha, given = words[1].lower(), _keys_and_arguments(words)
    if not is_stored(db, sha):  # The thread may have compiled it for another namespace, or before.
        raise CommandError(_NO_SCRIPT)
    box = sandbox()
    if sha not in box.compiled:
        text = ScriptStore(db).text_of(sha)
        assert text is not None, "the source of a stored script is missing"
        _compile(db, box, text)
    return _execute(db, box, sha, given, may_write)


def _evalsha(db: Database, words: Words) -> bytes:
    return _run_stored(db, words, True)


def _evalsha_ro(db: Database, words: Words) -> bytes:
    return _run_stored(db, words, False)


def _load(db: Database, words: Words) -> bytes:
    _compile(db, sandbox(), words[2])
    return _scripting(db).run_effect(db, (b"flo.script", words[2], BY_LOAD))


def _store(db: Database, words: Words) -> bytes:
    _check_length(words[1])
    if words[2] not in (BY_EVAL, BY_LOAD):
        raise CommandError(SYNTAX)
    sha = sha_of(words[1])
    ScriptStore(db).add(sha, words[1], words[2])
    return bulk(sha)


def _exists(db: Database, words: Words) -> bytes:
    db.spend(len(words) - 2, 0)
    store = ScriptStore(db)
    found = [len(sha) == _SHA_BYTES and store.has(sha.lower()) for sha in words[2:]]
    return array([ONE if is_there else ZERO for is_there in found])


def _flush(db: Database, words: Words) -> bytes:
    if len(words) > 3 or (len(words) == 3 and words[2].upper() not in (b"SYNC", b"ASYNC")):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    ScriptStore(db).flush()
    return OK


def _row(
    usage: str, arity: int, flags: str, run: Callable[[Database, Words], bytes], summary: str
) -> Command:
    find_keys = counted_keys(2) if usage.startswith("EVAL") else None
    flags += " noscript" if find_keys is None else " noscript script movablekeys"
    return Command(
        usage, arity, flags, run, summary, keys=NO_KEYS, level=SCRIPTS, find_keys=find_keys
    )


_GIVEN: Final = "numkeys [key ...] [arg ...]"
SCRIPT_COMMANDS: Final = [
    _row(f"EVAL script {_GIVEN}", -3, "write", _eval, "Runs a Lua script, and stores it."),
    _row(f"EVALSHA sha1 {_GIVEN}", -3, "write", _evalsha, "Runs a stored script."),
    _row(f"EVAL_RO script {_GIVEN}", -3, "readonly", _eval_ro, "Runs a script that only reads."),
    _row(
        f"EVALSHA_RO sha1 {_GIVEN}", -3, "readonly", _evalsha_ro, "Runs a stored read-only script."
    ),
    _row("SCRIPT|LOAD script", 3, "write script", _load, "Stores a script."),
    _row(
        "SCRIPT|EXISTS sha1 [sha1 ...]", -3, "readonly", _exists, "Checks which scripts are stored."
    ),
    _row("SCRIPT|FLUSH [ASYNC|SYNC]", -2, "write", _flush, "Drops the scripts of the database."),
]
SCRIPT_INTERNALS: Final = [
    _row("FLO.SCRIPT script origin", 3, "write", _store, "Internal: stores a script's source.")
]
