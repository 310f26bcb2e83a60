"""Makes the mark of a step from its code and its arguments.

Marks are stored, so the text that a digest is made of must not change. It is the same in every
process and with every version of Python.
"""

import dis
import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, partial
from itertools import dropwhile, takewhile
from types import CodeType, FunctionType
from typing import Any
from zlib import crc32

from flo.functions._runtime.determinism.argument_forms import FormCache, form_of
from flo.functions._store.argument_digests import ARGUMENTS_MAX, changed_positions, digests_of
from flo.functions._store.step_fingerprints import DIGEST_BYTES, StepFingerprint
from flo.functions._store.values import cut
from flo.wire.run_terms import NAME_BYTES_MAX
from flo.wire.tuples import build

_NAMED_MAX = 5
_LAMBDA = b"<lambda>"
_CALLS = frozenset(("CALL", "CALL_KW", "CALL_FUNCTION_EX"))


class AskedFingerprint(StepFingerprint):
    """The mark of a step that the code asks for, with what it was made of."""

    forms: Sequence[str] = ()
    source: "partial[Any] | Sequence[str]" = ()
    """The step's call, or the names of its values. Without any, no argument gets its own digest."""
    argument_digests = b""
    compares_arguments: bool | None = None
    """None for the setting of the function."""

    def prepare_to_store(self) -> None:
        """Also lets go of the arguments, which the mark would keep alive until its report."""
        if self.source:
            self.argument_digests = digests_of(self.forms)
        self.forms = self.source = ()

    def changes(self, stored: bytes) -> str:
        """Names the arguments that differ from those with these digests; empty if it cannot."""
        if not stored or not self.source:
            return ""
        asked = digests_of(self.forms)
        known = _names_of(self.source) if isinstance(self.source, partial) else self.source
        names = [*known, *["a text in the lambda"] * (len(self.forms) - len(known))]
        if len(names) > ARGUMENTS_MAX:
            names[ARGUMENTS_MAX - 1] = f"{names[ARGUMENTS_MAX - 1]:.40} or a later one"
        changed = list(dict.fromkeys(f"{names[at]:.60}" for at in changed_positions(stored, asked)))
        if len(changed) > _NAMED_MAX:
            changed[_NAMED_MAX:] = ["and more"]
        parts = [f"changed: {', '.join(changed)}"] if changed else []
        if len(stored) != len(asked):
            parts.append("fewer than before" if len(asked) < len(stored) else "more than before")
        return "; ".join(parts)


def mark_of_values(
    values: Sequence[object],
    secrets: Mapping[str, str],
    cache: FormCache | None = None,
    names: Sequence[str] = (),
) -> AskedFingerprint:
    return _mark(b"", [form_of(each, secrets, cache) for each in values], names)


def mark_of_call(
    work: "partial[Any]",
    secrets: Mapping[str, str],
    cache: FormCache | None = None,
    *,
    is_named: bool,
) -> AskedFingerprint:
    """The code of a step that the program has named may be any."""
    code, keywords = work.func, work.keywords
    forms = [form_of(each, secrets, cache) for each in work.args]
    if keywords:
        following, others = _keywords_of(work)
        forms += [form_of(keywords[name], secrets, cache) for name in following]
        forms += [f"{name}={form_of(keywords[name], secrets, cache)}" for name in others]
    if is_named:
        name = b""
    elif type(code) is not FunctionType:
        named = code if hasattr(code, "__qualname__") else type(code)
        name = _name(getattr(named, "__module__", None), named.__qualname__)
    elif code.__name__ == "<lambda>":
        name, texts = _lambda(code.__code__)
        forms += texts
    else:
        name = _name(code.__module__, code.__qualname__)
    return _mark(name, forms, work)


def _mark(
    code: bytes, forms: Sequence[str], source: "partial[Any] | Sequence[str]"
) -> AskedFingerprint:
    digest = crc32(",".join(forms).encode("utf-8", "surrogatepass")).to_bytes(4)[:DIGEST_BYTES]
    mark = build(AskedFingerprint, (code, digest))
    mark.forms, mark.source = forms, source
    return mark


def _keywords_of(work: "partial[Any]") -> tuple[list[str], list[str]]:
    """Those that continue the positional arguments, and the others."""
    positions = _positions_of(work.func)[len(work.args) :]
    following = list(takewhile(work.keywords.__contains__, positions))
    return following, sorted(work.keywords.keys() - following)


def _names_of(work: "partial[Any]") -> list[str]:
    """Those of the arguments, in the order of their forms."""
    named, count = _positions_of(work.func), len(work.args)
    unnamed = [f"argument {number + 1}" for number in range(len(named), count)]
    following, others = _keywords_of(work)
    return [*named[:count], *unnamed, *following, *others]


def is_same_code(stored: bytes, asked: bytes) -> bool:
    """Code may move to another module. It has not if the old one still has its own."""
    if stored == asked or not stored or not asked:
        return True
    (old, _, name), (new, _, other) = (each.decode().partition(":") for each in (stored, asked))
    if name != other:
        return False
    if "__main__" in (old, new):
        return True
    modules = [sys.modules.get(old), sys.modules.get(new)]
    kept: object = modules[0]
    for part in name.split("."):
        kept = inspect.getattr_static(kept, part, None)
    if kept is None or getattr(kept, "__module__", None) != old:
        return True
    files = [getattr(each, "__file__", None) for each in modules]
    return files[0] is not None and files[0] == files[1]


@lru_cache(maxsize=1024)
def _name(module: str | None, qualified: str) -> bytes:
    return cut(f"{module or ''}:{qualified.rpartition('<locals>.')[2]}", NAME_BYTES_MAX)


@lru_cache(maxsize=1024)
def _lambda(code: CodeType) -> tuple[bytes, list[str]]:
    """A lambda stands for the call in it: the name of what it calls first, and its literal texts.
    Versions of Python compile a comprehension in different ways, so with one nothing counts."""
    found = list(dis.get_instructions(code))
    names = {each.opname for each in found}
    if names.isdisjoint(_CALLS) or "GET_ITER" in names:
        return b"", []
    first, *rest = dropwhile(lambda each: not each.opname.startswith("LOAD_"), found)
    path = [first, *takewhile(lambda each: each.opname in ("LOAD_ATTR", "LOAD_METHOD"), rest)]
    is_called = len(path) > 1 or first.opname in ("LOAD_GLOBAL", "LOAD_DEREF")
    name = b":%b %b" % (_LAMBDA, cut(path[-1].argval, 200)) if is_called else b""
    constants = [each.argval for each in found if each.opname == "LOAD_CONST"]
    return name, [form_of(each, {}) for each in constants if type(each) is str]


def _positions_of(code: Callable[..., object]) -> Sequence[str]:
    """The parameters that can be given by position."""
    if type(code) is FunctionType and not code.__dict__:
        return code.__code__.co_varnames[: code.__code__.co_argcount]
    if inspect.ismethod(code):
        return _positions_of(code.__func__)[1:]
    try:
        parameters = inspect.signature(code).parameters.values()
    except (TypeError, ValueError, NameError):
        return ()
    return [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
