"""A result as JSON, and back."""

import json
from dataclasses import MISSING, asdict, fields, is_dataclass
from functools import cache
from pathlib import Path
from types import UnionType
from typing import TypeVar, cast, get_args, get_origin, get_type_hints

from bench.chaos.result import ChaosResult, CheckStatus

JSON_FILE = "report.json"
FORMAT = 1
"""It grows when a field changes its meaning or goes, not when one is added."""
BYTES_MAX = 256 << 20
"""The report of a day has about 20 MiB."""

_T = TypeVar("_T")
_NUMBER_MAX = 1e15
_hints = cache(get_type_hints)


def document(result: ChaosResult) -> dict[str, object]:
    """The object that report.json holds."""
    return {"format": FORMAT, **asdict(result)}


def read(path: Path) -> ChaosResult:
    """The result in a report.json, or in that of a folder. Raises OSError and ValueError."""
    if path.is_dir():
        path /= JSON_FILE
    with path.open("rb") as file:
        text = file.read(BYTES_MAX + 1)
    try:
        if len(text) > BYTES_MAX:
            raise ValueError(f"the file is larger than {BYTES_MAX >> 20} MiB")
        found = json.loads(text)
        version = _checked(int, _checked(dict, found, "the file").get("format"), "format")
        if version <= FORMAT:
            return cast(ChaosResult, _loaded(ChaosResult, found, "report"))
    except (ValueError, RecursionError) as error:
        remedy = f"pass the {JSON_FILE} that `flo chaos` wrote"
        raise ValueError(f"{path} is not a report ({error}): {remedy}") from error
    raise ValueError(f"{path} has format {version}, and this release reads {FORMAT}: upgrade Flo")


def _loaded(kind: object, value: object, where: str) -> object:
    """The value as this type. Fields that a later release has added are skipped."""
    origin, inner = get_origin(kind), get_args(kind)
    if origin is UnionType:
        return None if value is None else _loaded(inner[0], value, where)
    if origin is list:
        items = enumerate(_checked(list, value, where))
        return [_loaded(inner[0], each, f"{where}[{index}]") for index, each in items]
    if origin is dict:
        pairs = _checked(dict, value, where).items()
        return {key: _loaded(inner[1], each, f"{where}[{key!r}]") for key, each in pairs}
    assert isinstance(kind, type)
    if is_dataclass(kind):
        given = _checked(dict, value, where)
        for each in fields(kind):
            if each.name not in given and each.default is each.default_factory is MISSING:
                raise ValueError(f"{where}.{each.name} is missing")
        known = ((name, hint) for name, hint in _hints(kind).items() if name in given)
        return kind(**{name: _loaded(hint, given[name], f"{where}.{name}") for name, hint in known})
    if kind is CheckStatus:
        return CheckStatus(_checked(str, value, where))
    if kind in (int, float) and isinstance(value, int | float) and where != "report.seed":
        if not abs(value) < _NUMBER_MAX:
            raise ValueError(f"{where} is out of range")
        value = float(value) if kind is float else value
    return _checked(kind, value, where)


def _checked(kind: type[_T], value: object, where: str) -> _T:
    if not isinstance(value, kind):
        raise ValueError(f"{where} must be of type {kind.__name__}")
    return value
