"""A runtime binds jobs to a context and a driver."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from types import ModuleType
from typing import Any, Generic, TypeAlias, TypeVar

from flo.jobs._bound import BoundJob, SyncBoundJob
from flo.jobs._drivers import Driver
from flo.jobs._errors import FlowliDefinitionError, FlowliDriverError
from flo.jobs._inspector import Inspector, SyncInspector
from flo.jobs._job import Context, In, Job, JobFactory, Out
from flo.jobs._options import Defaults, check_kind

Members: TypeAlias = (
    Mapping[str, Job[Any, Any, Context]] | Iterable[Job[Any, Any, Context]] | ModuleType
)
_Other = TypeVar("_Other")


class Runtime:
    """A set of jobs bound to a context and a driver, from `define_jobs`.

    `define_jobs(jobs, context=, driver=, defaults=)` takes a list, a dict, a module, or a function
    that receives `job` and returns one of these. A `context` that is a function or class is called
    for each invocation, and `define_jobs.with_context(kind)` lets type checkers verify it.

    Access a job as `runtime.<key>`, by its name if it came in a list, or with its types as
    `runtime[job]`. `runtime.sync` has the same interface for blocking code. The keys `inspect` and
    `sync` are reserved.
    """

    def __init__(self, by_key: dict[str, BoundJob[Any, Any]], driver: Driver | None) -> None:
        self._by_key = by_key
        self._by_name = {bound.job.name: bound for bound in by_key.values()}
        self._driver = driver
        self.inspect = Inspector(driver)
        self.sync = SyncRuntime(self)

    def __getitem__(self, job: Job[In, Out, Any]) -> BoundJob[In, Out]:
        bound = self._by_name.get(getattr(job, "name", ""))
        if bound is None:
            raise FlowliDefinitionError(f"{job!r} is not one of the jobs passed to define_jobs")
        return bound

    def __getattr__(self, key: str) -> BoundJob[Any, Any]:
        if key.startswith("_"):
            raise AttributeError(key)
        if key not in self._by_key:
            raise AttributeError(f"no job {key!r}: the runtime has {', '.join(self._by_key)}")
        return self._by_key[key]


class SyncRuntime:
    """A `Runtime` whose calls block."""

    def __init__(self, wrapped: Runtime) -> None:
        self._wrapped = wrapped
        self.inspect: SyncInspector = SyncInspector(wrapped.inspect)

    def __getitem__(self, job: Job[In, Out, Any]) -> SyncBoundJob[In, Out]:
        return SyncBoundJob(self._wrapped[job])

    def __getattr__(self, key: str) -> SyncBoundJob[Any, Any]:
        if key.startswith("_"):
            raise AttributeError(key)
        return SyncBoundJob(self._wrapped.__getattr__(key))


class RuntimeFactory(Generic[Context]):
    """Creates a `Runtime`: `define_jobs(jobs, ...)`. A program may have several independent ones.

    Args:
        jobs: A dict by key, a list, a module, or a function that receives `job` and returns one of
            these.
        context: The handlers' `ctx`, or a function that creates one for each invocation.
        driver: The storage for jobs. Not needed for `run`.
        defaults: The default attempt limit and backoff.

    Raises:
        FlowliDefinitionError: `jobs` or `defaults` is invalid, or two jobs have the same name.
        FlowliDriverError: `driver` is not a `Driver`.

    Example:
        from flo.jobs import define_jobs, job

        flowli = define_jobs([job("double", input=int, handler=lambda number: 2 * number)])
        print(flowli.sync.double.run(21))  # 42
    """

    def __call__(
        self,
        jobs: Members[Context] | Callable[[JobFactory[Context]], Members[Context]],
        *,
        context: Context | Callable[[], Context | Awaitable[Context]] | None = None,
        driver: Driver | None = None,
        defaults: Defaults | None = None,
    ) -> Runtime:
        check_kind("defaults", defaults, Defaults)
        if not isinstance(driver, Driver | None):
            raise FlowliDriverError(
                f"driver of type {type(driver).__name__}: expected flo_driver(client), "
                "redis_driver(client), or an object that implements flo.jobs.Driver"
            )
        by_key: dict[str, BoundJob[Any, Any]] = {}
        keys: dict[str, str] = {}
        for key, job in _members(jobs(JobFactory()) if callable(jobs) else jobs):
            if not isinstance(job, Job):
                raise FlowliDefinitionError(f"{key!r} is not a job: define it with job(name, ...)")
            if job.name in keys:
                raise FlowliDefinitionError(
                    f"{keys[job.name]!r} and {key!r} have the same name {job.name!r}: rename one"
                )
            if key in ("inspect", "sync"):
                raise FlowliDefinitionError(
                    f"the key {key!r} is reserved: pass the jobs as a dict, with another key"
                )
            keys[job.name] = key
            by_key[key] = BoundJob(job, context, driver, defaults)
        return Runtime(by_key, driver)

    def with_context(self, kind: type[_Other]) -> "RuntimeFactory[_Other]":
        """Returns a `define_jobs` for which type checkers verify the context and the jobs.

        Args:
            kind: The context's type. It is not checked at run time.
        """
        return RuntimeFactory()


def _members(jobs: object) -> list[tuple[str, object]]:
    if isinstance(jobs, ModuleType):
        return [(key, each) for key, each in vars(jobs).items() if isinstance(each, Job)]
    if isinstance(jobs, Mapping):
        return [(str(key), each) for key, each in jobs.items()]
    if isinstance(jobs, Iterable):
        return [(each.name if isinstance(each, Job) else f"{each!r:.80}", each) for each in jobs]
    raise FlowliDefinitionError(
        f"invalid jobs {jobs!r:.80}: expected a dict, a list or a module of jobs"
    )


def check_runtime(given: object) -> Runtime:
    if not isinstance(given, Runtime):
        raise FlowliDefinitionError(
            f"{given!r:.80} is not a runtime: pass the result of define_jobs"
        )
    return given


define_jobs: RuntimeFactory[Any] = RuntimeFactory()
