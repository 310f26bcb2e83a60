"""Whether code outside some tasks could complete a future that they await.

Only code that can reach a future can complete it. As in the cycle collector, an object is held from
outside if it has more references than the examined objects account for, and so is all that it
refers to. A reference that the search misses therefore errs towards "outside".
"""

import asyncio
import gc
import sys
import weakref
from collections import Counter, deque
from collections.abc import Collection, Iterable
from contextvars import Context, ContextVar
from itertools import chain
from logging import Logger
from types import AsyncGeneratorType, FunctionType, ModuleType, TracebackType
from typing import Any

OBJECTS_MAX = 20_000
_OBJECTS_PER_OWNER = 100
_FIRST_CHECK = 250
_SHARED = (type, ModuleType, asyncio.AbstractEventLoop, Logger, ContextVar)
"""Through these the search would reach the whole process."""
_REGISTERED = (asyncio.Task, AsyncGeneratorType)
"""The event loop has weak references to them."""
_PASSIVE = (TracebackType, Context, *map(type, gc.get_referents(Context())))
"""Their holders do not use what is in them. Each callback has a copy of its task's context."""
_CONTAINERS = (list, tuple, dict, set, deque)


def exposed_among(
    targets: Collection[int], owners: Iterable[object], opaque: tuple[type, ...]
) -> tuple[set[int], int]:
    """Those of these ids whose objects can be reached other than through the owners. The caller
    must hold no reference to them. Instances of `opaque` count as outside. Also returns the number
    of examined objects."""
    objects = {id(each): each for each in owners}
    own, edges = set(objects), dict[int, list[int]]()
    most, check_at = OBJECTS_MAX + _OBJECTS_PER_OWNER * len(own), _FIRST_CHECK + 20 * len(own)
    queue, skipped, exposed = list(objects), (*_SHARED, *opaque), set(targets)
    for key in queue:
        is_skipped = key not in own and _leads_outside(objects[key], len(own))
        edges[key] = [] if is_skipped else _expand(objects, key, queue, skipped)
        is_last = len(edges) == len(queue) or len(queue) > most
        if is_last or len(edges) == check_at:
            exposed -= objects.keys() - _shared(objects, edges, own)
            check_at *= 3
        if is_last or not exposed:
            break
    return exposed, len(queue)


def _leads_outside(value: Any, owners: int) -> bool:
    """Another task, the waiters of a shared event or lock, or a large collection."""
    if issubclass(kind := type(value), asyncio.Task):
        return not value.done()
    if kind is deque and len(value) > owners and type(value[0]) is asyncio.Future:
        return True
    return kind in _CONTAINERS and len(value) > OBJECTS_MAX // 4


def _expand(
    objects: dict[int, Any], key: int, queue: list[int], skipped: tuple[type, ...]
) -> list[int]:
    """Adds what an object refers to. It looks only at types, as a lazy proxy may run code."""
    value = objects[key]
    kind = type(value)
    referents = gc.get_referents(value)
    if kind is FunctionType:
        referents = [it for it in referents if type(it) is not dict or "__name__" not in it]
    elif issubclass(kind, weakref.ref):
        referent = weakref.ref.__call__(value)
        referents += () if issubclass(type(referent), _REGISTERED) else (referent,)
    found = []
    for each in filter(gc.is_tracked, referents):
        if (number := id(each)) not in objects:
            if issubclass(type(each), skipped):
                continue
            objects[number] = each
            queue.append(number)
        found.append(number)
    return found


def _shared(objects: dict[int, Any], edges: dict[int, list[int]], own: set[int]) -> set[int]:
    counts = Counter(chain.from_iterable(edges.values()))
    ours = _references({0: []}, 0)
    left = [key for key in objects if _references(objects, key) - ours != counts[key]]
    found: set[int] = set()
    while left:
        key = left.pop()
        if key not in found and key not in own and type(objects[key]) not in _PASSIVE:
            found.add(key)
            left += edges.get(key, ())
    return found


def _references(objects: dict[int, Any], key: int) -> int:
    weak = weakref.getweakrefcount(objects[key])
    if weak and issubclass(type(objects[key]), _REGISTERED):
        weak = 0
    return sys.getrefcount(objects[key]) + weak
