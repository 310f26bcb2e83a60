"""What describes one setting."""

from enum import Enum
from typing import NamedTuple, TypeAlias

Value: TypeAlias = str | int | float

COUNT_MAX = 1 << 53
"""Upper limit of all settings; whole numbers up to here stay exact, even as text with a unit."""


class ValueType(Enum):
    """The type of a value, described for error messages."""

    TEXT = "a quoted string"
    LIST = "a quoted string, or an array of strings"
    NUMBERED = 'a table such as { 5 = "cache" }, or text such as "5=cache,6=web"'
    SWITCH = "true or false"
    WHOLE = "a whole number"
    BYTES = 'a whole number of bytes, or text with a unit such as "64 MiB"'
    MILLISECONDS = 'a number of milliseconds, or text with a unit such as "5s"'
    SECONDS = 'a number of seconds, or text with a unit such as "500ms"'


class Setting(NamedTuple):
    table: str
    name: str
    kind: ValueType
    default: Value | None
    help: str
    unset: str = ""
    """Describes the meaning of None."""
    flag: str = ""
    metavar: str = ""
    least: float = 1
    most: float = COUNT_MAX
    choices: tuple[str, ...] = ()
    variable: str = ""
    """The environment variable, unless it follows from the name of the setting."""
    parameter: str = ""
    """The name in `cluster.config`, if it differs."""
    ignores_case: bool = False
    """Whether its choices are also accepted in upper case."""

    @property
    def place(self) -> str:
        """Its place in the file: `table.name`."""
        return f"{self.table}.{self.name}"

    @property
    def environment(self) -> str:
        """The name of its environment variable."""
        table = "" if self.table in ("node", "client") else f"{self.table.upper()}_"
        return self.variable or f"FLO_{table}{self.name.upper()}"

    @property
    def field(self) -> str:
        """Its name in `cluster.config`."""
        return self.parameter or self.name
