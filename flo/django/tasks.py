"""A backend for Django's tasks framework. Each task is a job of a `flo.App`, under its dotted path.

TASKS = {
    "default": {
        "BACKEND": "flo.django.tasks.FloBackend",
        "OPTIONS": {"app": "mysite.background.app"},
    }
}
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from inspect import iscoroutinefunction
from time import time
from traceback import format_exception
from typing import Any, TypeVar

from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from django.utils.module_loading import import_string

from flo.django import _results as results
from flo.django._client import get_client
from flo.django._framework import backends, base, exceptions, signals
from flo.exceptions import NonRetryableError, NotFoundError, ValidationError
from flo.functions._runtime.durable.steps import is_permanent
from flo.functions.app import App
from flo.functions.current import current_run
from flo.sync import FloClient
from flo.wire.run_terms import DEFAULT_PRIORITY

__all__ = ["FloBackend"]

_JOB_OPTIONS = ("attempts", "backoff", "timeout", "deadline", "lease", "keep", "keep_failed")

_T = TypeVar("_T")

_tasks: dict[str, Any] = {}
"""By their paths. Django makes a backend for each thread, so backends keep nothing."""


class FloBackend(backends.BaseTaskBackend):  # type: ignore[misc, name-defined]
    """A backend for Django's tasks framework that executes each task as a Flo run.

    In its OPTIONS, `app` is the dotted path of the `flo.App` that `flo worker` serves, and `client`
    that of a `flo.sync.FloClient` (default: `flo.django.get_client()`). `attempts`, `backoff`,
    `timeout`, `deadline`, `lease`, `keep` and `keep_failed` are passed to `App.function`.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        known = ("app", "client", *_JOB_OPTIONS)
        if unknown := [name for name in self.options if name not in known]:
            raise ImproperlyConfigured(
                f"TASKS[{alias!r}] has the unknown option {unknown[0]!r}: valid options are "
                f"{', '.join(known)}"
            )

    def validate_task(self, task: Any) -> None:
        """Validates a task and adds it to the app. Django calls this when a task is declared."""
        super().validate_task(task)
        app, name = self._imported("app", App), task.module_path
        if name not in app.functions:
            options = {each: self.options[each] for each in _JOB_OPTIONS if each in self.options}
            app.function(name=name, **options)(_job_of(task, type(self)))
            _tasks[name] = task

    def enqueue(self, task: Any, args: object, kwargs: object) -> Any:
        """Starts a run of the task, and returns a `TaskResult` with the run's id."""
        self.validate_task(task)
        result = results.new_result(task, "", args, kwargs)
        is_default = task.queue_name == base.DEFAULT_TASK_QUEUE_NAME
        run = self._client().start(
            self._imported("app", App).functions[task.module_path],
            results.input_of(task, result),
            delay=max(0, task.run_after.timestamp() - time()) if task.run_after else 0,
            priority=max(0, DEFAULT_PRIORITY + int(task.priority)),
            labels=None if is_default else {task.queue_name: True},
        )
        results.update(result, id=run.id, enqueued_at=timezone.now())
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Returns the current `TaskResult` of an enqueued task.

        A cancelled or timed-out run is FAILED. `errors` has the latest error unless the run has
        completed; its class is `Exception` unless exactly one loaded class has its name.
        `started_at` and `worker_ids` describe the latest attempt; earlier workers are empty
        strings.

        Args:
            result_id: The `id` of the result that `enqueue` returned.

        Raises:
            TaskResultDoesNotExist: No retained run of a known task has this id.
        """
        client = self._client()
        try:
            run = client.runs.get(result_id).details()
        except (NotFoundError, ValidationError):
            raise exceptions.TaskResultDoesNotExist(result_id) from None
        name = run.status.function
        if name not in _tasks and run.input.startswith(b'{"args":'):
            with suppress(ImportError):
                import_string(name)
        if name not in _tasks:
            raise exceptions.TaskResultDoesNotExist(result_id)
        return results.result_of_run(_tasks[name], run)

    def _client(self) -> FloClient:
        if "client" in self.options:
            return self._imported("client", FloClient)
        return get_client()

    def _imported(self, option: str, kind: type[_T]) -> _T:
        path = self.options.get(option)
        found = import_string(path) if isinstance(path, str) else None
        if not isinstance(found, kind):
            wanted = "flo.App" if kind is App else "flo.sync.FloClient"
            raise ImproperlyConfigured(
                f"TASKS[{self.alias!r}]['OPTIONS'][{option!r}] is {path!r}: pass the dotted path "
                f"of a {wanted}, such as 'mysite.background.{option}'"
            )
        return found


def _job_of(task: Any, sender: type) -> Callable[..., object]:
    def job(call: dict[str, Any] | None = None) -> Any:
        result = _begun(task, call)
        signals.task_started.send(sender, task_result=result)
        try:
            with _recording(result):
                _returned(result, task.func(*_arguments(result), **result.kwargs))
        finally:
            if result.is_finished:
                signals.task_finished.send_robust(sender, task_result=result)
        return result.return_value

    async def async_job(call: dict[str, Any] | None = None) -> Any:
        result = _begun(task, call)
        await sync_to_async(signals.task_started.send)(sender, task_result=result)
        try:
            with _recording(result):
                _returned(result, await task.func(*_arguments(result), **result.kwargs))
        finally:
            if result.is_finished:
                await sync_to_async(signals.task_finished.send_robust)(sender, task_result=result)
        return result.return_value

    return async_job if iscoroutinefunction(task.func) else job


def _begun(task: Any, call: dict[str, Any] | None) -> Any:
    run, now = current_run(), timezone.now()
    result = results.result_of_input(task, run.id, call or {})
    results.update(
        result,
        status="RUNNING",
        enqueued_at=results.time_of(run._scope.created_ms),
        started_at=now,
        last_attempted_at=now,
        worker_ids=results.workers_of(run.attempt, run._scope.host.worker.decode()),
    )
    return result


def _arguments(result: Any) -> list[object]:
    context = [base.TaskContext(task_result=result)] if result.task.takes_context else []
    return [*context, *result.args]


def _returned(result: Any, value: object) -> None:
    try:
        value = results.plain_json(value)
    except (TypeError, ValueError) as error:
        raise NonRetryableError(f"the task's result is not JSON: {error}") from error
    results.update(result, status="SUCCESSFUL", finished_at=timezone.now(), _return_value=value)


@contextmanager
def _recording(result: Any) -> Iterator[None]:
    """Only the last attempt fails the result."""
    try:
        yield
    except Exception as error:
        run = current_run()
        if is_permanent(error) or run.attempt >= run.max_attempts:
            result.errors.append(results.error_of(type(error), "".join(format_exception(error))))
            results.update(result, status="FAILED", finished_at=timezone.now())
        raise
