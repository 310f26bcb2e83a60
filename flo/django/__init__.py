"""For Django projects: starts that wait for the commit. `flo.django.tasks` has a task backend.

A worker needs nothing from here: it recycles Django's database connections by itself.
"""

from collections.abc import Mapping
from copy import deepcopy
from functools import partial
from typing import Any

from django.db import transaction

from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.functions._store.gateway import is_strict, verify_input
from flo.functions.app import Function, In
from flo.sync import FloClient
from flo.wire.run_terms import DEFAULT_PRIORITY

__all__ = ["start_on_commit"]


def start_on_commit(
    client: FloClient,
    function: Function[In, Any] | str,
    value: In | None = None,
    *,
    key: str | None = None,
    delay: Duration = 0,
    priority: int = DEFAULT_PRIORITY,
    labels: Mapping[str, object] | None = None,
    using: str | None = None,
    robust: bool = False,
) -> None:
    """Calls `client.start` when the present transaction commits, or at once outside of one.

    A rollback starts nothing. The arguments are checked and copied now, so a ValidationError
    rolls the transaction back. `using` and `robust` are those of `transaction.on_commit`.
    """
    if not isinstance(client, FloClient):
        raise ValidationError(f"client of {client!r:.80}: give a flo.sync.FloClient")
    options: dict[str, Any] = {"key": key, "delay": delay, "priority": priority, "labels": labels}
    gateway = client._wrapped.runs._gateway
    body = client._runner.call(partial(gateway.new_start, function, value, **options))
    if is_strict(function):
        verify_input(function, value, body.input)
    value, options = deepcopy((value, options))

    def start() -> None:  # Django logs the name of a robust callback, which a partial lacks.
        client.start(function, value, **options)

    transaction.on_commit(start, using=using, robust=robust)
