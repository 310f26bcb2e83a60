"""What programs import, and what they call on it."""

import ast
import dataclasses
import enum
import inspect
import re
import sys
import time
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import TypeAlias

Entry: TypeAlias = dict[str, object]

PACKAGES = ("flo", "flo.sync", "flo.wire", "cluster")
"""All that stands in their `__all__`."""
LATER_PACKAGES = (
    "flo.agents",
    "flo.django",
    "flo.django.tasks",
    "flo.jobs",
    "flo.jobs.web",
    "flo.testing",
    "flo.web",
)
"""The same, in the releases that have them."""
DOCUMENTED = (
    "cluster.errors.NodeRemovedError",
    "cluster.testing.ClockedNode",
    "cluster.testing.EmbeddedCluster",
    "cluster.testing.MovedClock",
    "flo.testing.Record",
    "flo.testing.RecordedStep",
    "flo.testing.record",
    "flo.testing.run",
    "flo.types.MAX_BLOCK_MS",
    "flo.types.MAX_KEY_SIZE",
    "flo.types.MAX_KV_VALUE_SIZE",
    "flo.types.MAX_NAMESPACE_SIZE",
    "flo.types.MAX_VALUE_SIZE",
    "flo.types.MAX_WAIT_MS",
)
"""What the pages name elsewhere."""
IMPORTED = (
    # The program and the fixtures of an installation.
    "flo.cli.main",
    "flo.pytest_plugin.flo_cluster",
    "flo.pytest_plugin.flo_namespace",
    "flo.pytest_plugin.flo_node",
    # Where programs for the official SDK find what is public in ours.
    "flo.client.FloClient",
    "flo.kv.KVOperations",
    "flo.kv_txn.Transaction",
    "flo.namespaces.NamespaceOperations",
    "flo.queue.QueueOperations",
    "flo.retry.DEFAULT_RETRY_POLICY",
    "flo.retry.RetryPolicy",
    "flo.streams.StreamOperations",
    "flo.worker.StreamContext",
    "flo.worker.StreamRecordHandler",
    "flo.worker.StreamWorker",
    "flo.worker.StreamWorkerOptions",
)
"""What must be there; what it is stands elsewhere, or is no matter of signatures."""
AS_OFFICIAL = ("flo.exceptions", "flo.types")
"""Modules from which those programs import anything public."""

GIVEN = re.compile(
    r"\w+Operations|Context|Election|Function(Endpoint|Worker)?|Lock|MovedClock|Outbox|Projection"
    r"|Run|Subscription|Sync(BoundJob|Inspector|Runtime)|Transaction"
)
"""Classes whose objects only clients and nodes make: how is their own matter."""

_FOREIGN = {*sys.stdlib_module_names, "django", "django_tasks"}
_PROTOCOLS = (
    *("__aenter__", "__aiter__", "__anext__", "__await__", "__bytes__", "__call__"),
    *("__contains__", "__enter__", "__getitem__", "__iter__", "__len__", "__lt__", "__next__"),
)
"""Special methods that mean something to callers: whether it can be compared, entered, ..."""


def found() -> dict[str, Entry]:
    """By dotted name."""
    entries: dict[str, Entry] = {}
    public: dict[str, object] = {}
    for package in (*PACKAGES, *[each for each in LATER_PACKAGES if _import(f"{each}.__all__")]):
        module = import_module(package)
        public |= {f"{package}.{name}": getattr(module, name) for name in module.__all__}
    public |= {where: value for where in DOCUMENTED if (value := _import(where)) is not None}
    for where, value in public.items():
        entries |= described(where, value)
    client = import_module("flo").FloClient("localhost:9000")
    for name in ("kv", "queue", "stream", "namespaces"):
        methods, _ = _members(f"flo.FloClient.{name}", type(getattr(client, name, None)))
        entries |= methods
    entries |= {where: {} for where in IMPORTED if _import(where) is not None}
    for place in AS_OFFICIAL:
        names = [f"{place}.{name}" for name in import_module("flo").__all__]
        entries |= {where: {} for where in names if _import(where) is not None}
    return entries


def _import(where: str) -> object:
    """None when it is not there."""
    module, _, name = where.rpartition(".")
    package, *rest = module.split(".")
    # An editable installation would supply the present module where a release has none.
    path = Path(*import_module(package).__path__, *rest)
    if not ((path / "__init__.py").exists() or path.with_suffix(".py").exists()):
        return None
    return getattr(import_module(module), name, None)


def described(where: str, value: object) -> dict[str, Entry]:
    if inspect.isclass(value):
        return _class(where, value)
    if inspect.isfunction(value):
        return {where: _function(value)}
    plain = _plain(value)
    # The version is another in each release.
    known = plain != "..." and not where.endswith(".__version__")
    return {where: {"value": plain} if known else {}}


def _class(where: str, kind: type) -> dict[str, Entry]:
    entry: Entry = {"bases": _bases(kind)}
    if not issubclass(kind, enum.Enum) and not GIVEN.fullmatch(kind.__name__):
        entry["call"] = _signature(kind)
    methods, attributes = _members(where, kind)
    fields = _fields(kind)
    entry["fields"] = fields
    entry["attributes"] = sorted(attributes - set(fields))
    members: dict[str, Entry] = {}
    if issubclass(kind, enum.Enum):
        members = {
            f"{where}.{name}": {"value": _plain(member.value)}
            for name, member in kind.__members__.items()
        }
    return {where: {key: value for key, value in entry.items() if value}, **members, **methods}


def _fields(kind: type) -> list[str]:
    """Data that has an order, since it is given by place: so it may be unpacked and matched too."""
    if issubclass(kind, tuple):
        return list(getattr(kind, "_fields", ()))
    if not dataclasses.is_dataclass(kind):
        return []
    fields = [each.name for each in dataclasses.fields(kind) if _shown(each.name)]
    parameters = inspect.signature(kind).parameters.values()
    by_place = [each.name for each in parameters if each.kind is not each.KEYWORD_ONLY]
    return fields if fields == by_place[: len(fields)] else []


def _bases(kind: type) -> list[str]:
    """What else an object is; for instance by which names an exception is caught."""
    names = [each.__name__ for each in kind.__mro__[1:] if each is not object]
    return [name for name in names if _shown(name) and name not in ("Generic", "ReprEnum")]


def _members(where: str, kind: type) -> tuple[dict[str, Entry], set[str]]:
    """Methods by dotted name, and names of attributes, also of its bases within the product."""
    methods: dict[str, Entry] = {}
    attributes: set[str] = set()
    for part in kind.__mro__:
        if part.__module__.partition(".")[0] in _FOREIGN:
            continue
        for name in {*vars(part), *getattr(part, "__annotations__", {}), *_set_by(part)}:
            if not _shown(name) and name not in _PROTOCOLS:
                continue
            member = inspect.getattr_static(kind, name, None)
            if isinstance(member, classmethod | staticmethod):
                methods[f"{where}.{name}"] = _function(getattr(kind, name))
            elif inspect.isfunction(member):
                # Its first parameter is the object itself.
                methods[f"{where}.{name}"] = _function(member.__get__(object(), kind))
            elif not isinstance(member, kind):
                attributes.add(name)
    return methods, attributes


@cache
def _classes(module) -> dict[str, ast.ClassDef]:
    """`inspect.getsource` would parse the module again for each class, and fail if compiled."""
    source = Path(module.__file__).with_name(f"{inspect.getmodulename(module.__file__)}.py")
    nodes = ast.walk(ast.parse(source.read_bytes()))
    return {node.name: node for node in nodes if isinstance(node, ast.ClassDef)}


def _set_by(kind: type) -> Iterator[str]:
    """Attributes that its methods set."""
    for node in ast.walk(_classes(inspect.getmodule(kind))[kind.__name__]):
        match node:
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                yield name
            case _:
                pass


def _function(function: object) -> Entry:
    entry: Entry = {"call": _signature(function)}
    returned = str(getattr(function, "__annotations__", {}).get("return", ""))
    if inspect.iscoroutinefunction(function) or returned.startswith(
        ("collections.abc.Awaitable", "collections.abc.Coroutine", "Awaitable", "Coroutine")
    ):
        entry["await"] = True
    return entry


def _signature(function: object) -> str:
    """Names, kinds and plain defaults, as they stand in a definition; no types."""
    assert callable(function)
    if function is time.monotonic:  # It has a signature only in newer versions of Python.
        return "(*args)"
    try:
        signature = inspect.signature(function)
    except ValueError:
        # An exception that has nothing of its own.
        return "(*args)"
    shown = [
        each.replace(
            annotation=inspect.Parameter.empty,
            default=each.default if each.default is each.empty else _Text(_plain(each.default)),
        )
        for each in signature.parameters.values()
    ]
    return str(inspect.Signature(shown))


class _Text:
    """Shown as it is."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


def _plain(value: object) -> str:
    """A value as in a program; dots for one that is more than data."""
    if isinstance(value, enum.Enum):
        return f"{type(value).__name__}.{value.name}"
    if value is None or isinstance(value, bool | int | float | str | bytes):
        return repr(value)
    return "()" if value == () else "..."


def _shown(name: str) -> bool:
    return not name.startswith("_")
