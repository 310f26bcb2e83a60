"""Adapts and checks the bytecode that Lua 5.1 has compiled of a script."""

from __future__ import annotations

import sys
from struct import Struct
from typing import Final

from cluster.primitives.redis.replies import CommandError

NOT_COMPILED: Final = "ERR Error compiling script (new function): "
_PARAMETERS_MAX: Final = 3
"""Before `...`. Lua 5.1.5 reserves no space on its stack for missing arguments of such a function,
and has only so many spare slots (CVE-2014-5461)."""
_HEADER_BYTES: Final = 12
_INT: Final = Struct("i")
_SIZE: Final = Struct("N")
_INSTRUCTION_BYTES: Final = 4
_OPCODE_AT: Final = 0 if sys.byteorder == "little" else 3
_LOW_BITS: Final = bytes([each & 63 for each in range(256)])
_CALL: Final = 28
_TAIL_CALL: Final = 29
_SET_LIST: Final = 34
_STRING: Final = 4
_CONSTANT_BYTES: Final = {0: 0, 1: 1, 3: 8}
"""Of nil, a boolean and a number."""


def adapt(bytecode: bytes) -> bytes:
    """Turns tail calls into ordinary calls. The libraries are written in Lua, so
    `return redis.call(...)` would drop the frame whose line an error names."""
    walk = _BytecodeWalker(bytecode)
    walk.function()
    return bytes(walk.code)


class _BytecodeWalker:
    def __init__(self, bytecode: bytes) -> None:
        self.code = bytearray(bytecode)
        self._at = _HEADER_BYTES

    def function(self) -> None:
        code = self.code
        self._skip_string()
        line = self._count()
        self._at += _INT.size + 4  # last line; upvalues, parameters, flags of `...`, registers
        if code[self._at - 3] > _PARAMETERS_MAX and code[self._at - 2]:
            raise CommandError(
                f"{NOT_COMPILED}user_script:{line}: a function has more than {_PARAMETERS_MAX}"
                " parameters before '...': take the others from '...'"
            )
        self._instructions(self._count())
        for _ in range(self._count()):
            kind = code[self._at]
            self._at += 1
            if kind == _STRING:
                self._skip_string()
            else:
                self._at += _CONSTANT_BYTES[kind]
        for _ in range(self._count()):
            self.function()
        lines = self._count()
        self._at += lines * _INT.size
        for _ in range(self._count()):  # local variables
            self._skip_string()
            self._at += 2 * _INT.size
        for _ in range(self._count()):  # upvalues
            self._skip_string()

    def _instructions(self, count: int) -> None:
        code, first = self.code, self._at
        self._at += count * _INSTRUCTION_BYTES
        opcodes = code[first + _OPCODE_AT : self._at : _INSTRUCTION_BYTES].translate(_LOW_BITS)
        found = opcodes.find(_TAIL_CALL)
        while found >= 0:
            at = first + found * _INSTRUCTION_BYTES
            before: int = _INT.unpack_from(code, at - _INSTRUCTION_BYTES)[0]
            # After SETLIST with 0 in its third operand comes a number, not an instruction.
            if before & 63 != _SET_LIST or before >> 14 & 511:
                code[at + _OPCODE_AT] += _CALL - _TAIL_CALL
            found = opcodes.find(_TAIL_CALL, found + 1)

    def _count(self) -> int:
        count: int = _INT.unpack_from(self.code, self._at)[0]
        self._at += _INT.size
        return count

    def _skip_string(self) -> None:
        size: int = _SIZE.unpack_from(self.code, self._at)[0]
        self._at += _SIZE.size + size
