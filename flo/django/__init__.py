"""Django integration: the project's client, and runs that start when a transaction commits.

`flo.django.tasks` has a backend for Django's tasks framework. Workers recycle Django's database
connections automatically, without this module.
"""

from collections.abc import Iterable, Mapping
from copy import deepcopy
from functools import partial
from typing import Any

from django.db import transaction

from flo.argument_types import Duration
from flo.django._client import get_client, open_at_startup
from flo.django._readiness import ready
from flo.exceptions import ValidationError
from flo.functions._store.gateway import is_strict, verify_input
from flo.functions._store.tags import decode_tags, tags_of
from flo.functions.app import Function, In
from flo.sync import FloClient
from flo.wire.run_terms import DEFAULT_PRIORITY

__all__ = ["get_client", "open_at_startup", "ready", "start_on_commit"]


def start_on_commit(
    client: FloClient,
    function: Function[In, Any] | str,
    value: In | None = None,
    *,
    key: str | None = None,
    delay: Duration = 0,
    priority: int = DEFAULT_PRIORITY,
    labels: Mapping[str, object] | None = None,
    tags: Iterable[str] | None = None,
    using: str | None = None,
    robust: bool = False,
) -> None:
    """Starts a run when the current database transaction commits, or at once outside of one.

    A rollback starts nothing. The arguments are validated and copied immediately.

    Args:
        client: A `flo.sync.FloClient`.
        function: The function, or its name.
        value: The run's input.
        key: An idempotency key. While this function's run with that key is retained, it is reused.
        delay: Seconds before the run may execute (default 0).
        priority: 0 to 255 (default 10). Higher priorities run first.
        labels: Only a worker with all of these labels receives the run.
        tags: Up to 16 strings, such as "tenant=acme", by which `runs.list` finds the run.
        using: The database alias, as for `transaction.on_commit`.
        robust: Log a failed start instead of raising, as `transaction.on_commit` does.

    Raises:
        ValidationError: An argument is invalid. Unless caught, this rolls the transaction back.
    """
    if not isinstance(client, FloClient):
        raise ValidationError(f"invalid client {client!r:.80}: expected a flo.sync.FloClient")
    options: dict[str, Any] = {"key": key, "delay": delay, "priority": priority, "labels": labels}
    options["tags"] = decode_tags(tags_of(tags))
    gateway = client._wrapped.runs._gateway
    body = client._runner.call(partial(gateway.new_start, function, value, **options))
    if is_strict(function):
        verify_input(function, value, body.input)
    value, options = deepcopy((value, options))

    def start() -> None:  # Django logs the name of a robust callback, which a partial lacks.
        client.start(function, value, **options)

    transaction.on_commit(start, using=using, robust=robust)
