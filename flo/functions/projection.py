"""A projection of an app."""

import inspect
from collections.abc import Callable
from functools import cached_property, update_wrapper
from typing import Any, Generic, TypeVar

from flo._util.annotations import signature_of
from flo.exceptions import ValidationError
from flo.functions._store.values import Codec, annotation_of, codec_of
from flo.functions.upcasters import Upcasters, checked_upcasters

ENTITY = "@entity"

State = TypeVar("State")


class Projection(Generic[State]):
    """A projection registered with `@app.projection`, generic in its state type.

    Pass it to `client.projections` to read its state. Calling it directly executes its code
    locally.

    Example:
        @App(edition=2).projection(on="order.placed", initial=int)
        def orders(count: int, event: object) -> int:
            return count + 1

        print(orders.name, orders(4, None))  # orders 5
    """

    def __init__(
        self,
        code: Callable[..., Any],
        name: str,
        *,
        on: tuple[str, ...],
        initial: Callable[[], State] | None,
        key: str | None,
        version: int,
        is_strict: bool = False,
        upcasters: Upcasters | None = None,
    ) -> None:
        # Imported late: they need the module of `App`, which needs this one.
        from flo.functions._sourcing.projection_rows import EXTERNAL, MANAGED, ProjectionDefinition
        from flo.functions._sourcing.projections import check

        update_wrapper(self, code, updated=())
        self.name = name
        self.version = version
        self._code = code
        self._initial = initial
        self._is_strict = is_strict
        self._upcasters = checked_upcasters(upcasters)
        self._is_async = any(map(inspect.iscoroutinefunction, (code, inspect.unwrap(code))))
        _check_code(code, name, initial, key)
        path = "" if key is None else "entity_id" if key == ENTITY else f"data.{key}"
        self._definition = ProjectionDefinition(
            name, on, EXTERNAL if initial is None else MANAGED, path, version
        )
        check(self._definition)

    def __call__(self, *args: object, **keywords: object) -> Any:
        return self._code(*args, **keywords)

    def __repr__(self) -> str:
        return f"<Projection {self.name!r}, version {self.version}>"

    @cached_property
    def _state(self) -> Codec[State]:
        name = next(iter(signature_of(self._code).parameters))
        return codec_of(annotation_of(self._code, name), is_own=True)


def _check_code(code: Callable[..., object], name: str, initial: object, key: object) -> None:
    if initial is not None and not callable(initial):
        raise ValidationError(
            f"invalid initial {initial!r:.80}: expected a callable that creates the initial "
            "state, such as dict or a class"
        )
    if key is not None and (initial is None or not isinstance(key, str)):
        raise ValidationError(
            f'invalid key {key!r:.80}: expected a field such as "customer.id", and initial= for '
            "its states"
        )
    if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
        raise ValidationError(f"{name} is a generator: a projection handles one event in a call")
    signature = signature_of(code)
    try:
        signature.bind(*[None] * (1 if initial is None else 2))
    except TypeError:
        raise ValidationError(
            f"{name} takes ({', '.join(signature.parameters)}): with initial= a projection takes"
            " (state, event) and returns the new state, and without it takes (event)"
        ) from None
