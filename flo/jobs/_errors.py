"""The errors of typed jobs, with the names and codes that Flowli has."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from flo.exceptions import FloError, ValidationError


class FlowliError(FloError):
    """The base class of the errors of `flo.jobs`."""

    @property
    def code(self) -> str:
        """A stable error code derived from the class name, such as FLOWLI_DRIVER_ERROR."""
        return f"{super().code}_ERROR"

    @property
    def message(self) -> str:
        """The error's text, the same as `str(error)`."""
        return str(self)


class FlowliDefinitionError(FlowliError):
    """A job, runtime or runner is defined wrongly."""


class Issue(NamedTuple):
    """One validation error. `path` locates the field, such as `items[0].price`."""

    message: str
    path: str = ""


class FlowliValidationError(FlowliError):
    """Input or meta does not match its schema, or cannot be stored; `issues` has the details."""

    def __init__(self, what: str, issues: Iterable[Issue]) -> None:
        self.issues = tuple(issues)
        told = (f"{path}: {message}" if path else message for message, path in self.issues)
        super().__init__(f"{what} validation failed: {', '.join(told)}")


class FlowliStrategyError(FlowliError):
    """A call lacks a driver or has a bad option, or a runner has taken an unknown job."""


class FlowliDriverError(FlowliError):
    """The driver is missing or set up wrongly, or its server has failed."""


class FlowliSchedulingError(FlowliError):
    """A cron rule or the key of a schedule is wrong."""


@contextmanager
def refusing(kind: type[FlowliError]) -> Iterator[None]:
    """Turns the errors of the client's argument checks into `kind`."""
    try:
        yield
    except ValidationError as error:
        raise kind(str(error)) from None
