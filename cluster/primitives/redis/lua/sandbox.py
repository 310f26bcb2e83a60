"""A Lua runtime for scripts. The files `*.lua` are its libraries.

An allocation that fails while Python pushes a value would jump over Python's frames. So Python
makes no tables, and returns a string only after `_has_capacity`.
"""

from __future__ import annotations

import logging
import operator
import struct
import threading
from hashlib import sha1
from importlib import import_module, resources
from math import copysign, inf
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, cast

from cluster.primitives.redis.lua.bytecode import NOT_COMPILED, adapt
from cluster.primitives.redis.replies import OK, CommandError, TooMuchError, bulks
from cluster.primitives.redis.scripts.stopwatch import Stopwatch
from flo.wire.phrases import SCRIPT_TOO_LONG

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.scripts.host import CommandCallback
    from cluster.primitives.redis.seeded_random import SeededRandom

logger = logging.getLogger("flo.scripts")

_Function: TypeAlias = "Callable[..., tuple[bytes | None, bytes | None]]"

INSTRUCTIONS_MAX: Final = 5_000_000
MEMORY_BYTES_MAX: Final = 32 << 20
"""Both are multiplied by `Stopwatch.scale`, the memory by `_MEMORY_SCALE_MAX` at most."""
_MEMORY_SCALE_MAX: Final = 8.0
COMMAND_BYTES_MAX: Final = 32 << 20
C_STEPS_MAX: Final = 10_000_000
"""The worst case of a search for a pattern that nothing can interrupt."""
LOG_BYTES_MAX: Final = 1024
_CACHED_MAX: Final = 4096
_CACHE_BYTES_MAX: Final = 8 << 20
"""Of bytecode."""
_PUSHED_WORDS_MAX: Final = 200
"""Lua reads more keys and arguments itself, since their hashes may collide."""
_WORD_BYTES: Final = 16
_SPARE_BYTES: Final = 64 << 10
_MODULES: Final = (
    "limits errors matcher patterns library cjson binary cmsgpack struct replies redis main"
)

_TOO_LONG: Final = f"ERR {SCRIPT_TOO_LONG}: "
_NO_MEMORY: Final = f"{_TOO_LONG}it needs too much memory"
_LIMITS: Final = {
    b"instructions": f"{_TOO_LONG}it has used up its instructions",
    b"time": f"{_TOO_LONG}it has reached a limit",
    b"memory": _NO_MEMORY,
    b"not enough memory": _NO_MEMORY,
    b"depth": f"{_TOO_LONG}its calls or its reply are nested too deeply",
    b"moves": f"{_TOO_LONG}it moves millions of a table's elements",
    b"pattern": f"{_TOO_LONG}a set in its pattern is too long for the text",
    b"command": f"ERR script too large: a command has more than {COMMAND_BYTES_MAX >> 20} MiB",
}
_REMEDY: Final = "; it changed nothing. Work in smaller parts"
_NO_WATCH: Final = Stopwatch(0.0)
_threads: Final = threading.local()


class CompiledScript(NamedTuple):
    text_kb: int
    writes: bool | None
    """What the script declares of itself, if anything."""


def sandbox() -> Sandbox:
    """One of this thread in which no script is suspended."""
    boxes: list[Sandbox] = vars(_threads).setdefault("boxes", [])
    if boxes and not (boxes[0].is_busy or boxes[0].is_broken):
        return boxes[0]
    for at, box in enumerate(boxes):
        if box.is_broken:
            boxes[at] = Sandbox()
        if not boxes[at].is_busy:
            return boxes[at]
    boxes.append(Sandbox())
    return boxes[-1]


class Sandbox:
    def __init__(self) -> None:
        lupa = import_module("lupa.lua51")  # Only nodes that run scripts pay for it.
        self.is_broken = self.is_busy = False
        self.memory_bytes_max = MEMORY_BYTES_MAX
        self._lua_error: type[Exception] = lupa.LuaError
        self._lua: Any = lupa.LuaRuntime(
            encoding=None,
            attribute_filter=_no_attribute,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            max_memory=0,
        )
        self._memory_used: Callable[[], int] = self._lua.get_memory_used
        self._set_max_memory: Callable[[int], None] = self._lua.set_max_memory
        self.compiled: dict[bytes, CompiledScript] = {}
        """By SHA. It is a cache for all namespaces, and says nothing about their stores."""
        self._cache_bytes = 0
        self._call: CommandCallback | None = None
        self._rng: Callable[[], SeededRandom] | None = None
        self._failure: BaseException | None = None
        """What ends the script, and is raised after it."""
        self._memory_start = self._memory_end = 0
        self._watch = _NO_WATCH
        self._flo: Any = self._lua.table_from(self._exports())
        folder = resources.files("cluster.primitives.redis.lua")
        load = self._lua.globals()[b"loadstring"]
        for name in _MODULES.split():
            load(folder.joinpath(f"{name}.lua").read_bytes(), b"=flo")(self._flo)
        self._run: _Function = self._flo[b"run"]
        self._tidy: Any = self._flo[b"tidy"]
        self._tidy(True)

    def _exports(self) -> dict[bytes, object]:
        return {
            b"INSTRUCTIONS_MAX": INSTRUCTIONS_MAX,
            b"MEMORY_BYTES_MAX": MEMORY_BYTES_MAX,
            b"COMMAND_BYTES_MAX": COMMAND_BYTES_MAX,
            b"C_STEPS_MAX": C_STEPS_MAX,
            b"LOG_BYTES_MAX": LOG_BYTES_MAX,
            b"is_late": self._is_late,
            b"rest": self._rest,
            b"scale": self._scale,
            b"memory_kb": self._memory_kb,
            b"run_command": self._run_command,
            b"draw_seed": self._draw_seed,
            b"sha1hex": self._sha1hex,
            b"float_bytes": self._float_bytes,
            b"float_of": _float_of,
            b"log": _log,
            b"bit_and": operator.and_,
            b"bit_or": operator.or_,
            b"bit_xor": operator.xor,
        }

    def compile(self, sha: bytes, text: bytes, watch: Stopwatch, *, writes: bool | None) -> None:
        """Raises `CommandError` for a mistake in the text, and `TooMuchError`."""
        if len(self.compiled) >= _CACHED_MAX or self._cache_bytes > _CACHE_BYTES_MAX:
            self.compiled, self._cache_bytes = {}, 0
            self._flo[b"forget_scripts"]()
        try:
            bytecode, problem = self._limited(self._flo[b"compile"], watch, (text,), len(text))
            if problem is not None and problem in _LIMITS:
                raise _too_much(problem)
            problem = problem or self._flo[b"install"](sha, adapt(cast(bytes, bytecode)))
            if problem is not None:
                raise CommandError(NOT_COMPILED + problem.decode("utf-8", "surrogateescape"))
            self.compiled[sha] = CompiledScript(len(text) >> 10, writes)
            self._cache_bytes += len(cast(bytes, bytecode))
        finally:
            self._tidy(False)

    def run(
        self,
        sha: bytes,
        words: tuple[Words, Words],
        call: CommandCallback,
        watch: Stopwatch,
        *,
        resp3: bool,
        rng: Callable[[], SeededRandom],
    ) -> bytes:
        """Runs a compiled script with its keys and arguments; see `Script.run`."""
        keys, arguments = words
        given, nbytes = keys + arguments, 0
        for word in given:
            nbytes += len(word) + _WORD_BYTES
        pushed: tuple[object, ...] = (sha, self.compiled[sha].text_kb, resp3, len(keys))
        if len(given) <= _PUSHED_WORDS_MAX:
            pushed += given
        else:
            pushed = (*pushed[:3], False, bulks(list(keys)), bulks(list(arguments)))
        self._call, self._rng = call, rng
        watch.earn(len(given), nbytes)
        try:
            reply, limit = self._limited(self._run, watch, pushed, nbytes)
        finally:
            self._call = self._rng = None
            if not self.is_broken:
                self._tidy_resting(watch)
        if limit is not None:
            raise _too_much(limit)
        return cast(bytes, reply)

    def _limited(
        self, function: _Function, watch: Stopwatch, pushed: tuple[object, ...], nbytes: int
    ) -> tuple[bytes | None, bytes | None]:
        """The function's result, or its problem."""
        self._watch, self.is_busy = watch, True
        self._memory_start = self._memory_used()
        self._memory_end = self._memory_start + self._memory_allowed()
        self._set_max_memory(self._memory_end)
        try:
            is_ready = not self._is_late() and self._has_capacity(nbytes)
            results = function(*pushed) if is_ready else (None, b"memory")
        except self._lua_error as escaped:
            # A limit was reached just outside the protected call, so the hook may still be set.
            self.is_broken = True
            results = None, b"memory" if isinstance(escaped, MemoryError) else b"time"
        finally:
            self._set_max_memory(0)
            self._watch, self.is_busy = _NO_WATCH, False
        self._raise_failure()
        return results

    def _tidy_resting(self, watch: Stopwatch) -> None:
        self._watch, self.is_busy = watch, True
        try:
            self._tidy(False)
        finally:
            self._watch, self.is_busy = _NO_WATCH, False
        self._raise_failure()

    def _raise_failure(self) -> None:
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    def _memory_allowed(self) -> int:
        return int(self.memory_bytes_max * min(self._watch.scale, _MEMORY_SCALE_MAX))

    # --- what Lua calls; none of it may raise ---

    def _scale(self) -> float:
        return self._watch.scale

    def _memory_kb(self) -> float:
        return (self._memory_end - self._memory_start) / 1024

    def _rest(self) -> None:
        try:
            self._watch.rest()
        except BaseException as failure:
            self._failure = failure

    def _is_late(self) -> bool:
        if self._failure is not None:
            return True
        try:
            self._watch.meter.at_least(self._memory_used() - self._memory_start)
            is_late = self._watch.is_late()
        except BaseException as failure:
            self._failure = failure
            return True
        if is_late:
            self._failure = _out_of_time(self._watch)
        return is_late

    def _has_capacity(self, nbytes: int) -> bool:
        used = self._memory_used()
        # A new string may double the table of all strings, which has under half of their bytes.
        needed = used + used // 2 + nbytes + _SPARE_BYTES
        if needed > self._memory_end:
            if used + nbytes > self._memory_end:
                return False
            self._set_max_memory(needed)
        return True

    def _run_command(self, resp3: bool, *words: bytes) -> object:
        """A simple reply as its value, True for OK, and another one as itself and True."""
        call = self._call
        assert call is not None, "no script is running"
        try:
            reply = call(words, resp3)
        except BaseException as failure:
            self._failure = failure
            return None
        if self._is_late():
            return None
        end = self._memory_start + self._memory_allowed()
        if end > self._memory_end + (1 << 20):
            self._memory_end = end
            self._set_max_memory(end)
        kind = reply[0]
        if kind == 58:  # an integer
            return float(reply[1:])
        if reply == OK:
            return True
        if not self._has_capacity(len(reply)):
            return None
        if kind == 36:  # a string
            return reply[1] != 45 and reply[reply.index(10) + 1 : -2]
        return reply, True

    def _draw_seed(self) -> int:
        rng = self._rng
        assert rng is not None, "no script is running"
        return int(rng().random() * (1 << 32))

    def _sha1hex(self, text: bytes) -> bytes | None:
        return sha_of(text) if self._has_capacity(0) else None

    def _float_bytes(self, number: object, size: int) -> bytes | None:
        assert isinstance(number, int | float), "expected a number from Lua"
        if not self._has_capacity(0):
            return None
        try:
            return struct.pack(">f" if size == 4 else ">d", number)
        except OverflowError:
            return struct.pack(">f", copysign(inf, number))


def sha_of(text: bytes) -> bytes:
    return sha1(text, usedforsecurity=False).hexdigest().encode()


def _no_attribute(_owner: object, _name: object, _is_setting: bool) -> str:
    """No script gets an object of Python. If one did, it would lead nowhere."""
    raise AttributeError("Lua scripts cannot access Python attributes")


def _float_of(packed: bytes) -> float:
    number: float = struct.unpack(">f" if len(packed) == 4 else ">d", packed)[0]
    return number


def _log(line: bytes) -> None:
    """At any level of Redis: a client must not be able to fill the log of a node."""
    logger.debug("Lua script log: %r", line)


def _too_much(limit: bytes) -> TooMuchError:
    return TooMuchError(_LIMITS[limit] + _REMEDY)


def _out_of_time(watch: Stopwatch) -> TooMuchError:
    most = f"{watch.seconds_max * 1000:.0f} ms"
    return TooMuchError(f"{_TOO_LONG}it or its transaction has used up its {most}{_REMEDY}")
