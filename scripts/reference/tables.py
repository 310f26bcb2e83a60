"""Settings, metrics and findings, from their tables in the source."""

from cluster.findings import TABLE
from cluster.monitor.table import METRICS
from flo.cli.config.setting import Setting, ValueType
from flo.cli.config.table import SETTINGS, TABLES
from scripts.reference.markdown import code, prose, table

_SEVERITIES = ("critical", "warning", "advisory")


def settings() -> dict[str, str]:
    """By the name of the table in `flo.toml`."""
    return {name: _settings([each for each in SETTINGS if each.table == name]) for name in TABLES}


def metrics() -> str:
    rows = [(code(each.name), each.kind, code(*each.labels), prose(each.help)) for each in METRICS]
    return table(("metric", "type", "labels", "meaning"), rows)


def findings() -> str:
    rows = [
        (code(each.code), each.severity, prose(each.condition), prose(each.helps))
        for each in sorted(TABLE, key=lambda each: _SEVERITIES.index(each.severity))
    ]
    return table(("code", "severity", "condition", "remedy"), rows)


def _settings(found: list[Setting]) -> str:
    rows = [
        (code(each.name), code(each.flag, each.environment), _default(each), prose(each.help))
        for each in found
    ]
    names = "option, variable" if any(each.flag for each in found) else "variable"
    return table(("setting", names, "default", "meaning"), rows)


def _default(setting: Setting) -> str:
    value = setting.default
    if value is None:
        return setting.unset
    if setting.kind is ValueType.BYTES:
        for power, unit in ((30, "GiB"), (20, "MiB"), (10, "KiB")):
            if value % (1 << power) == 0:
                return code(f'"{value >> power} {unit}"')
    return code(str(value).lower() if setting.kind is ValueType.SWITCH else str(value))
