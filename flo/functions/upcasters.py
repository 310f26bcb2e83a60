"""Converts the data of old events to the newest version of their schema."""

import inspect
from collections.abc import Callable
from dataclasses import replace
from typing import Any, TypeVar

from flo._validation.checks import within
from flo.exceptions import UpcastError, ValidationError
from flo.functions._store.event_records import event_name
from flo.functions._store.values import codec_of, describe, text_of
from flo.functions.event_types import Event
from flo.wire.limits import U32_MAX

_Code = TypeVar("_Code", bound=Callable[[Any], object])


class Upcasters:
    """Functions that convert an event's data from one schema version to the next.

    Pass them as `upcasters=` to an `App`, or to a call that reads events. Stored events never
    change: they are converted at each read, so an upcaster must always give the same result.

    Example:
        upcasters = Upcasters()

        @upcasters.register("order.paid", from_version=1)
        def to_cents(data: dict) -> dict:
            return {"cents": 100 * data["euros"]}

        app = App(edition=2, upcasters=upcasters)
    """

    def __init__(self) -> None:
        self._chains: dict[str, dict[int, Callable[[Any], object]]] = {}

    def __repr__(self) -> str:
        return f"<Upcasters for {sorted(self._chains)}>"

    def register(self, event: str, *, from_version: int) -> Callable[[_Code], _Code]:
        """Returns a decorator that adds the upcaster from one version to the next.

        The decorated function takes the data as plain JSON, and returns that of the next version.

        Args:
            event: The event's full name.
            from_version: The schema version that the function takes, from 1.

        Raises:
            ValidationError: An argument is invalid, or this version has an upcaster already.

        Example:
            Upcasters().register("order.paid", from_version=2)(lambda data: {**data, "tip": 0})
        """
        event_name(event)
        within("from_version", from_version, 1, U32_MAX - 1)

        def add(code: _Code) -> _Code:
            _check_code(code)
            chain = self._chains.setdefault(event, {})
            if from_version in chain:
                raise ValidationError(
                    f"{event!r} has two upcasters from version {from_version}: remove one"
                )
            chain[from_version] = code
            return code

        return add

    def latest_version(self, event: str) -> int:
        """Returns the version to which an event is converted; 1 if it has no upcasters.

        Args:
            event: The event's name.

        Example:
            print(Upcasters().latest_version("order.paid"))  # 1
        """
        return max(self._chains.get(event, ()), default=0) + 1

    def apply(self, event: Event) -> Event:
        """Returns the event in its latest version. One of that or a higher version is unchanged.

        Args:
            event: The event, which is not modified.

        Raises:
            UpcastError: The chain has a gap, or an upcaster has failed.

        Example:
            upcasters = Upcasters()
            upcasters.register("paid", from_version=1)(lambda euros: 100 * euros)
            print(upcasters.apply(Event("e1", "paid", 3, time_ms=0)).data)  # 300
        """
        latest = self.latest_version(event.name)
        if max(event.schema_version, 1) >= latest:
            return event
        chain, data = self._chains[event.name], _plain(event.data)
        for version in range(max(event.schema_version, 1), latest):
            what = f"cannot upcast event {event.id} ({event.name}) from version {version}"
            if version not in chain:
                raise UpcastError(
                    f"{what} to {latest}: register an upcaster with from_version={version}"
                )
            try:
                if (data := _plain(chain[version](data))) is None:
                    raise ValidationError("the upcaster has returned None: return the new data")
            except Exception as error:
                raise UpcastError(f"{what}: {text_of(describe(error))}") from error
        return replace(event, data=data, schema_version=latest)


def checked_upcasters(given: object) -> Upcasters:
    """For the argument `upcasters`, whose default is None."""
    if given is None:
        return Upcasters()
    if not isinstance(given, Upcasters):
        raise ValidationError(f"invalid upcasters {given!r:.80}: expected a flo.Upcasters")
    return given


def _plain(data: object) -> object:
    """A copy as JSON gives it back, as if the event had been emitted with this data."""
    codec = codec_of(Any)
    return codec.decode(codec.encode(data, "the data"), "the data")


def _check_code(code: object) -> None:
    if not callable(code) or inspect.iscoroutinefunction(code):
        raise ValidationError(
            f"invalid upcaster {code!r:.80}: expected a function, not async, that takes the data"
            " and returns the new data"
        )
