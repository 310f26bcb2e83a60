"""What a program of an earlier release would miss, from the lists of that one and of the present.

A list has sections, a section has entries by name, and an entry has details. New names are
harmless; `_RULES` says which details may change, and how.
"""

import ast
from collections.abc import Callable, Iterator
from typing import TypeAlias, cast

Entry: TypeAlias = dict[str, object]
Listing: TypeAlias = dict[str, dict[str, Entry]]


def broken(before: Listing, now: Listing) -> Iterator[str]:
    """A line for each promise that does not hold any more."""
    for section, entries in before.items():
        for name, entry in entries.items():
            found = now[section].get(name)
            if found is None:
                yield f"{section}: {name} is gone"
                continue
            for detail in sorted(entry.keys() | found.keys()):
                was, is_now = entry.get(detail), found.get(detail)
                if was != is_now and not _RULES.get(detail, _only_added)(was, is_now, name):
                    told = f"was {_text(was, is_now)}, and is {_text(is_now, was)}"
                    yield f"{section}: {name}: {detail} {told}"


def _text(value: object, other: object) -> str:
    """Of an object only what is different in the other one."""
    if isinstance(value, dict) and isinstance(other, dict):
        rest = cast("dict[object, object]", other).items()
        rows = cast("dict[object, object]", value).items()
        value = dict(row for row in rows if row not in rest)
    return str(value) if value else "nothing"


# --- rules: whether what was promised holds; None is what is not there ---


def _only_added(was: object, _now: object, _name: str) -> bool:
    return was is None


def _never(_was: object, _now: object, _name: str) -> bool:
    return False


def _kept(was: object, now: object, _name: str) -> bool:
    """All that was there still is; of a list in any order."""
    return was is None or (now is not None and set(_items(was)) <= set(_items(now)))


def _bases(was: object, now: object, name: str) -> bool:
    """The list of bd2eafb also names three classes of private modules, which are no promise."""
    private = {"WorkerFactory", "LockFactory", "FunctionCalls"}
    return _kept([each for each in _items(was) if each not in private] or None, now, name)


def _choices(was: object, now: object, name: str) -> bool:
    """None is anything."""
    return now is None or (was is not None and _kept(was, now, name))


def _begins(was: object, now: object, _name: str) -> bool:
    """The order of fields counts too: data is matched and unpacked by it."""
    return was is None or _items(now)[: len(_items(was))] == _items(was)


def _items(value: object) -> list[object]:
    return list(cast("list[object]", value or []))


def _keys(was: object, now: object, _name: str) -> bool:
    """Each key has a value of its type. Null is no type: it may be there at times."""
    found = cast("dict[str, str]", now or {})
    return all(
        key in found and (found[key] == kind or "null" in (found[key], kind))
        for key, kind in cast("dict[str, str]", was or {}).items()
    )


def _lower(was: object, now: object, _name: str) -> bool:
    return now is None or (was is not None and cast("float", now) <= cast("float", was))


def _higher(was: object, now: object, _name: str) -> bool:
    return now is None or (was is not None and cast("float", now) >= cast("float", was))


def _type(_was: object, now: object, _name: str) -> bool:
    """Text takes what any other type took."""
    return now == "text"


def _default(was: object, now: object, name: str) -> bool:
    """Defaults are promised, but for bounds, which may be wider."""
    bound = name.endswith("_max") and isinstance(was, int | float) and isinstance(now, int | float)
    return bound and cast("float", now) >= cast("float", was)


def _dropped(_was: object, now: object, _name: str) -> bool:
    """What is asked of callers: it may end, and not begin."""
    return now is None


def _call(was: object, now: object, _name: str) -> bool:
    return was is None or (now is not None and takes_all(str(was), str(now)))


_RULES: dict[str, Callable[[object, object, str], bool]] = {
    "attributes": _kept,
    "await": _never,
    "bases": _bases,
    "call": _call,
    "choices": _choices,
    "default": _default,
    "fields": _begins,
    "keys": _keys,
    "max": _higher,
    "min": _lower,
    "required": _dropped,
    "same as": _kept,
    "type": _type,
}


# --- signatures ---


def takes_all(before: str, now: str) -> bool:
    """Whether all calls that fit one signature fit another one, and mean the same."""
    old, new = _arguments(before), _arguments(now)
    old_places = [*old.posonlyargs, *old.args]
    new_places = [*new.posonlyargs, *new.args]
    if len(new_places) < len(old_places) and not new.vararg:
        return False
    if (old.vararg and not new.vararg) or (old.kwarg and not new.kwarg):
        return False
    if old.vararg and len(new_places) > len(old_places):
        return False
    # By place: only names that nobody could use may change.
    for was, is_now in zip(old.args, new_places[len(old.posonlyargs) :], strict=False):
        if was.arg != is_now.arg:
            return False
    had, has = _defaults(old), _defaults(new)
    usable = {each.arg for each in (*new.args, *new.kwonlyargs)}
    if not {each.arg for each in (*old.args, *old.kwonlyargs)} <= usable and not new.kwarg:
        return False
    if any(not _same(name, had[name], has.get(name)) for name in had):
        return False
    # What is new must not be asked for.
    known = {each.arg for each in (*old_places, *old.kwonlyargs)}
    unnamed = {each.arg for each in new_places[: len(old.posonlyargs)]}
    return all(each.arg in known | unnamed or each.arg in has for each in _all(new))


def _arguments(signature: str) -> ast.arguments:
    (function,) = ast.parse(f"def call{signature}: ...").body
    assert isinstance(function, ast.FunctionDef)
    return function.args


def _all(arguments: ast.arguments) -> list[ast.arg]:
    return [*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs]


def _defaults(arguments: ast.arguments) -> dict[str, str]:
    """By parameter, those that have one."""
    places = [*arguments.posonlyargs, *arguments.args]
    by_place = zip(reversed(places), reversed(arguments.defaults), strict=False)
    by_name = zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    return {each.arg: ast.unparse(value) for each, value in (*by_place, *by_name) if value}


def _same(name: str, was: str, now: str | None) -> bool:
    """Whether a default is the same, or a bound that is wider; dots are any."""
    if now is None or was == now or was == "...":
        return now is not None
    try:
        return _default(ast.literal_eval(was), ast.literal_eval(now), name)
    except ValueError:
        return False
