"""Loads settings from defaults, the file, the environment, and flags, which override each other in
this order."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from flo.cli.config.errors import ConfigurationError
from flo.cli.config.setting import Setting, Value
from flo.cli.config.table import CONFIG_ENVIRONMENT, CONFIG_FLAG, KEY_ENVIRONMENT, SETTINGS
from flo.cli.config.values import ValueProblemError, from_text, from_toml

if TYPE_CHECKING:
    from flo.cli.config.file import ConfigFileValue

DEFAULT = "default"


class ResolvedValue(NamedTuple):
    """The effective value and its source: "--listen", "FLO_LISTEN", "flo.toml, line 3"."""

    value: Value | None
    source: str


Configuration: TypeAlias = Mapping[str, ResolvedValue]
"""By place in the file, such as "node.listen"."""


class SettingSources(NamedTuple):
    """The sources of settings, apart from the file that they name."""

    flags: Mapping[str, str | None]
    """By place; None if not given."""
    environment: Mapping[str, str]
    config_file: str | None
    """The value of --config."""


def load(tables: Iterable[str], given: SettingSources) -> Configuration:
    """Loads the settings of these tables, and checks all names in the file.

    An empty environment variable counts as unset. Raises ConfigurationError.
    """
    in_file = _read_file(given)
    return {
        setting.place: _choose(setting, given, in_file.get(setting.place))
        for setting in settings_of(tables)
    }


def _choose(
    setting: Setting, given: SettingSources, in_file: "ConfigFileValue | None"
) -> ResolvedValue:
    """Later sources override earlier ones; an invalid value is refused even if it is overridden."""
    chosen = ResolvedValue(setting.default, DEFAULT)
    flag = given.flags.get(setting.place)
    variable = given.environment.get(setting.environment)
    name = ""
    try:
        if in_file is not None:
            name = f"{in_file.where}: {setting.place}"
            chosen = ResolvedValue(from_toml(setting, in_file.value), in_file.where)
        if variable:
            name = setting.environment
            chosen = ResolvedValue(from_text(setting, variable), name)
        if flag is not None:
            name = setting.flag
            chosen = ResolvedValue(from_text(setting, flag), name)
    except ValueProblemError as error:
        raise ConfigurationError(f"{name} {error}") from error
    return chosen


def settings_of(tables: Iterable[str]) -> list[Setting]:
    wanted = set(tables)
    return [setting for setting in SETTINGS if setting.table in wanted]


def _read_file(given: SettingSources) -> "Mapping[str, ConfigFileValue]":
    path, named_by = given.config_file, CONFIG_FLAG
    if path is None:
        path, named_by = given.environment.get(CONFIG_ENVIRONMENT), CONFIG_ENVIRONMENT
        if not path:
            return {}
    from flo.cli.config.file import read_file

    return read_file(path, named_by)


def unknown_variables(environment: Iterable[str], *, near_only: bool) -> list[str]:
    """Warnings for variables FLO_... that are no settings; with `near_only`, only for likely typos.

    They are no errors: other programs set such names too, as does Kubernetes for a service named
    flo.
    """
    known = {setting.environment for setting in SETTINGS} | {CONFIG_ENVIRONMENT, KEY_ENVIRONMENT}
    known.add("FLO_DJANGO_TEST_DIRECTORY")  # Set for the subprocesses of Django's tests.
    unknown = sorted(name for name in environment if name.startswith("FLO_") and name not in known)
    if not unknown:
        return []
    import difflib

    warnings: list[str] = []
    for name in unknown:
        near = difflib.get_close_matches(name, known, n=1, cutoff=0.8)
        if near:
            warnings.append(f"{name} is not a Flo setting: did you mean {near[0]}?")
        elif not near_only:
            warnings.append(f"{name} is not a Flo setting and has no effect")
    return warnings
