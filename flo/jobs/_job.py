"""The definition of a job."""

import inspect
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Generic, Protocol, TypeAlias, TypedDict, TypeVar, Unpack, overload

from flo._util.annotations import signature_of
from flo.functions._store.arguments import name_of
from flo.functions._store.values import annotation_of
from flo.jobs._errors import FlowliDefinitionError, refusing
from flo.jobs._options import Defaults, check_kind
from flo.jobs._schemas import schema_of

In = TypeVar("In")
Out = TypeVar("Out")
Context = TypeVar("Context")
Needs = TypeVar("Needs", contravariant=True)
_Other = TypeVar("_Other")

Handler: TypeAlias = (
    Callable[[In], Out] | Callable[[In, Context], Out] | Callable[[In, Context, Any], Out]
)


class JobOptions(TypedDict, total=False):
    input: object
    meta: object
    defaults: Defaults
    description: str
    tags: Sequence[str]


class Job(Generic[In, Out, Needs]):
    """A job definition, from `job`. Pass it to `define_jobs` to run or enqueue it."""

    def __init__(self, name: str, handler: Callable[..., Out], options: JobOptions) -> None:
        if unknown := options.keys() - JobOptions.__optional_keys__:
            raise FlowliDefinitionError(
                f"a job has no option {min(unknown)}: pass input, meta, description, tags, or "
                "defaults=Defaults(max_attempts=..., backoff=...)"
            )
        self.name = name
        self.handler = handler
        self.defaults = options.get("defaults")
        self.description = options.get("description")
        tags: object = options.get("tags") or ()
        if isinstance(tags, str) or not isinstance(tags, Iterable):
            raise FlowliDefinitionError(f"invalid tags {tags!r:.80}: expected a list of strings")
        self.tags: tuple[str, ...] = tuple(tags)
        check_kind("defaults", self.defaults, Defaults)
        self._parameters = _parameters_of(name, handler)
        self._input = schema_of(self._declared("input", options.get("input")))
        meta = self._declared("meta", options.get("meta"))
        self._meta = None if meta is Any and options.get("meta") is None else schema_of(meta)

    def __repr__(self) -> str:
        return f"<Job {self.name}>"

    def _declared(self, role: str, given: object) -> object:
        if given is not None:
            return given
        if role not in self._parameters:
            return Any
        with refusing(FlowliDefinitionError):
            return annotation_of(self.handler, self._parameters[role].name)

    def _with_arguments(self, **values: object) -> Callable[[], object]:
        call = partial(self.handler)
        for role, parameter in self._parameters.items():
            if parameter.kind is parameter.POSITIONAL_ONLY:
                call = partial(call, values[role])
            else:
                call = partial(call, **{parameter.name: values[role]})
        return call


def _parameters_of(name: str, handler: Callable[..., object]) -> dict[str, inspect.Parameter]:
    """The parameters that get input, ctx and meta."""
    advice = f"the handler of {name} must be a function of the input, and optionally ctx and meta"
    try:
        parameters = signature_of(handler).parameters.values()
    except (TypeError, ValueError):
        raise FlowliDefinitionError(f"{advice}: got {handler!r:.80}") from None
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise FlowliDefinitionError(f"{advice}: got a generator, whose body would never run")
    found: dict[str, inspect.Parameter] = {}
    for each in parameters:
        role = each.name if each.name in ("ctx", "meta") else "input"
        if each.kind is each.VAR_POSITIONAL:
            found.setdefault(role, each.replace(kind=each.POSITIONAL_ONLY))
        elif each.kind is each.VAR_KEYWORD:
            continue
        elif role not in found:
            found[role] = each
        elif each.default is each.empty:
            raise FlowliDefinitionError(
                f"{advice}: the extra parameter {each.name!r} needs a default"
            )
    return found


class _JobDecorator(Protocol[Context]):
    @overload
    def __call__(self, handler: Handler[In, Out, Context], /) -> Job[In, Out, Context]: ...
    @overload
    def __call__(self, handler: Callable[[], Out], /) -> Job[None, Out, Context]: ...


class JobFactory(Generic[Context]):
    """Defines a job: `job(name, handler=...)`, or `@job(name)` above the handler.

    The handler receives the input, and also `ctx` and `meta` if it has parameters with these names.

    A schema is a type such as a dataclass, whose instances or JSON form callers pass; a pydantic
    model or `TypeAdapter`; a marshmallow schema; or a function, or object with `validate`, that
    raises or returns the value to use (None keeps it) and may be `async`. Its output is stored and
    validated again, so it must accept its own output and that of its earlier versions. With
    pydantic, use `alias`: a field that is excluded, or written under another name than it is read,
    gets its default or fails the job. A `SecretStr` is refused unless a serializer reveals it.

    Args:
        name: The job's name, unique in its runtime.
        handler: The job's function. Omit it to get a decorator.
        input: The input's schema. Default: the handler's annotation.
        meta: The schema of a call's metadata, which is stored with the job and is optional if the
            schema allows None. Default: the handler's annotation.
        defaults: The job's attempt limit and backoff.
        description: Text for the program's own use.
        tags: Strings for the program's own use.

    Raises:
        FlowliDefinitionError: The name, the handler or an option is invalid.
    """

    @overload
    def __call__(
        self, name: str, *, handler: Handler[In, Out, Context], **options: Unpack[JobOptions]
    ) -> Job[In, Out, Context]: ...
    @overload
    def __call__(
        self, name: str, *, handler: Callable[[], Out], **options: Unpack[JobOptions]
    ) -> Job[None, Out, Context]: ...
    @overload
    def __call__(self, name: str, **options: Unpack[JobOptions]) -> _JobDecorator[Context]: ...
    def __call__(
        self, name: object, *, handler: Any = None, **options: Unpack[JobOptions]
    ) -> object:
        if not isinstance(name, str):
            raise FlowliDefinitionError('a job needs a name first, as in @job("send_mail")')
        with refusing(FlowliDefinitionError):
            name_of("job name", name)
        return (
            partial(Job, name, options=options) if handler is None else Job(name, handler, options)
        )

    def with_context(self, kind: type[_Other]) -> "JobFactory[_Other]":
        """Returns a `job` factory for which type checkers verify the handlers' `ctx` parameter.

        Args:
            kind: The context's type. It is not checked at run time.
        """
        return JobFactory()


job: JobFactory[Any] = JobFactory()
