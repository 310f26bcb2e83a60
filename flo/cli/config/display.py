"""Prints a configuration as TOML, with the source of each value."""

import json
from collections.abc import Mapping

from flo._util.api_keys import looks_like_key
from flo._util.display import escaped_json
from flo.cli.config.errors import ConfigurationError
from flo.cli.config.load import Configuration
from flo.cli.config.setting import Setting, Value, ValueType
from flo.cli.config.table import SETTINGS, TABLES
from flo.cli.config.values import pairs_of


def to_toml(chosen: Configuration, effective: Mapping[str, Value | None]) -> str:
    """Returns a configuration file with the same meaning.

    effective: the values in use by place, including those of settings that were not given.
    """
    blocks: list[str] = []
    for table in TABLES:
        lines = [f"[{table}]"]
        for setting in SETTINGS:
            if setting.table == table:
                value, source = chosen[setting.place]
                value = effective.get(setting.place, value)
                lines.append(_line(setting, value, _comment(source)))
        blocks.append("\n".join(lines) + "\n")
    return "\n".join(blocks)


def _line(setting: Setting, value: Value | None, source: str) -> str:
    if value is None:
        return f"# {setting.name} is not set: {setting.unset}"
    if isinstance(value, str) and looks_like_key(value):
        return f"# {setting.name} is hidden because its value looks like an API key: check {source}"
    if setting.kind is ValueType.LIST and "," in str(value):
        texts = [f"    {_text(setting, each.strip())}," for each in str(value).split(",")]
        return "\n".join([f"{setting.name} = [  # {source}", *texts, "]"])
    if setting.kind is ValueType.NUMBERED:
        pairs = [f"{at} = {_text(setting, name)}" for at, name in pairs_of(setting, str(value))]
        return f"{setting.name} = {{ {', '.join(pairs)} }}  # {source}"
    written = _text(setting, value) if isinstance(value, str) else str(value).lower()
    return f"{setting.name} = {written}  # {source}"


def _text(setting: Setting, text: str) -> str:
    """Encodes a TOML basic string. JSON escapes are valid in TOML too."""
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise ConfigurationError(
            f"{setting.place} is not UTF-8, so it cannot be written to a TOML file: set it with "
            f"{setting.flag} or {setting.environment}"
        ) from error
    return escaped_json(json.dumps(text, ensure_ascii=False))


def _comment(source: str) -> str:
    """Replaces characters of a path that a comment must not contain."""
    return "".join(each if each.isprintable() else "?" for each in source)
