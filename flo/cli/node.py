"""`flo node`: one node in the foreground."""

import logging
import shlex
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar, cast

import click

from flo._util.shutdown import StopSignals
from flo._util.system import die_with_parent
from flo.cli.common.node_process import EXIT_WITH_PARENT, stop_at_end_of_input
from flo.cli.common.output import EXIT_FAILED, need_server
from flo.cli.common.settings import Settings, check_host, config_option, identity_of, option_of
from flo.cli.common.terminal import echo, echo_unescaped
from flo.cli.config.display import to_toml
from flo.cli.config.errors import ConfigurationError
from flo.cli.config.load import (
    DEFAULT,
    Configuration,
    ResolvedValue,
    SettingSources,
    load,
    settings_of,
    unknown_variables,
)
from flo.cli.config.setting import Value
from flo.cli.config.table import CONFIG_ENVIRONMENT, CONFIG_FLAG, TABLES
from flo.cli.config.values import pairs_of
from flo.cli.service_manager import SystemdNotifier

if TYPE_CHECKING:
    from cluster.config.access import TlsConfig
    from cluster.config.node import ConfigError, NodeConfig

NODE_TABLES = ("node", "tls", "limits", "wal", "redis", "http")
_DESCRIPTORS = ("/dev/stdin", "/dev/fd/", "/proc/self/fd/")

_C = TypeVar("_C", bound=Callable[..., object])


def _node_options(command: _C) -> _C:
    for setting in reversed(settings_of(["node", "tls"])):
        if setting.flag:
            command = option_of(setting)(command)
    return command


@click.command("node")
@_node_options
@config_option
@click.option(
    "--repair",
    is_flag=True,
    help="Has no effect: a node with an empty data directory fetches its replicas automatically.",
)
@click.option("--print-config", is_flag=True, help="Print the settings as TOML and exit.")
@click.option(EXIT_WITH_PARENT, is_flag=True, hidden=True)
@click.option("--member", type=(int, int), hidden=True)
@click.pass_context
def node_command(
    ctx: click.Context,
    /,
    *,
    repair: bool,
    print_config: bool,
    exit_with_parent: bool,
    member: tuple[int, int] | None,
    **options: str | None,
) -> None:
    """Run one node in the foreground until SIGTERM or Ctrl-C.

    Brackets show the default and the environment variable. Options override environment variables,
    which override the configuration file. docs/reference/settings.md has all settings, also those
    without an option.

    \b
    Example: flo node --listen 0.0.0.0:9000 --data-dir /var/lib/flo \\
        --cluster flo1:9500,flo2:9500,flo3:9500 \\
        --secret-file /etc/flo/secret --access required
    A further node: flo node --listen 10.0.0.4:9000 --data-dir /var/lib/flo \\
        --join flo1:9500 --secret-file /etc/flo/secret --access required
    """
    signals = ctx.with_resource(StopSignals())
    need_server()
    flags = {row.place: options[row.name] for row in settings_of(NODE_TABLES) if row.flag}
    given = ctx.ensure_object(Settings).given(flags)
    warnings = list(unknown_variables(given.environment, near_only=False))
    if print_config:
        _warn(warnings)
        chosen = load(TABLES, given)
        check_host(chosen)
        identity_of(chosen)
        # The secret is not read; access = "required" only asks that there is one.
        secret = None if chosen["node.secret_file"].value is None else b"-" * 32
        config = build_config(chosen, secret=secret)
        if (processes := _processes(chosen)) > 1:
            _check_machine(config, range(processes), chosen)
        echo_unescaped(to_toml(chosen, _effective(chosen, config)), nl=False)
        return
    chosen = load(NODE_TABLES, given)
    from cluster.util.log_lines import log_to_stderr

    as_json = chosen["node.log_format"].value == "json"
    level = logging.getLevelNamesMapping()[str(chosen["node.log_level"].value).upper()]
    log_to_stderr(level=level, as_json=as_json, member=None if member is None else member[0])
    if member is None and level <= logging.WARNING:
        _warn(warnings, as_json=as_json)
    secret = _secret(chosen, "node.secret_file", "cluster secret")
    key = _secret(chosen, "node.encryption_key_file", "encryption key")
    config = build_config(chosen, secret=secret, encryption_key=key, repair=repair)
    if exit_with_parent:
        threading.Thread(target=stop_at_end_of_input, daemon=True).start()
    raise SystemExit(_run(config, given, chosen, member, signals))


def _run(
    config: "NodeConfig",
    given: SettingSources,
    chosen: Configuration,
    member: tuple[int, int] | None,
    signals: StopSignals,
) -> int:
    """Runs the node, the supervisor of its members, or the `member` with this number and count."""
    from cluster.assembly.machine import roster_of
    from cluster.config.machine import member_config
    from cluster.process import run

    arguments, notify = sys.argv[1:], SystemdNotifier().notify
    if member is not None:
        die_with_parent()
        _check_machine(config, [member[0]], chosen)
        arguments = arguments[: -len(("--member", *member))]
        return run(member_config(config, *member), _typed(arguments), signals, notify)
    roster = roster_of(config.data_dir, _processes(chosen))
    if roster.is_single:
        return run(config, _typed(arguments), signals, notify)
    from flo.cli.machine import supervise

    _check_machine(config, roster.numbers, chosen)
    _refuse_pipes(given, chosen)
    return supervise(config, roster, arguments, signals, notify)


def _processes(chosen: Configuration) -> int:
    return cast("int", chosen["node.processes"].value)


def _check_machine(config: "NodeConfig", numbers: Sequence[int], chosen: Configuration) -> None:
    from cluster.config.machine import check_machine
    from cluster.config.node import ConfigError

    try:
        check_machine(config, numbers)
    except ConfigError as error:
        raise ConfigurationError(_with_sources(error, chosen)) from error


def _refuse_pipes(given: SettingSources, chosen: Configuration) -> None:
    """A member would not find the pipe, or would wait for it forever."""
    files = [ResolvedValue(given.config_file, CONFIG_FLAG)]
    if given.config_file is None:
        files = [ResolvedValue(given.environment.get(CONFIG_ENVIRONMENT), CONFIG_ENVIRONMENT)]
    files += [chosen[row.place] for row in settings_of(NODE_TABLES) if row.metavar == "FILE"]
    for path, source in files:
        is_pipe = str(path).startswith(_DESCRIPTORS)
        with suppress(OSError):  # The members will say what is wrong.
            is_pipe |= bool(path) and Path(str(path)).is_fifo()
        if is_pipe:
            raise ConfigurationError(
                f"{path} must be a regular file, not a pipe or file descriptor: with several "
                f"processes, each member reads it whenever it starts [{source}]"
            )


def _warn(warnings: list[str], *, as_json: bool = False) -> None:
    for warning in warnings:
        if as_json:
            logging.getLogger("flo.node").warning("%s", warning)
        else:
            echo(f"flo node: warning: {warning}", err=True)


def _typed(arguments: list[str]) -> str:
    """The command line that started this process, for the operator to repeat."""
    return shlex.join(["flo", *(each for each in arguments if each != EXIT_WITH_PARENT)])


def build_config(
    chosen: Configuration,
    *,
    secret: bytes | None = None,
    encryption_key: bytes | None = None,
    repair: bool = False,
    addresses: Mapping[str, object] | None = None,
) -> "NodeConfig":
    """Creates the node's configuration; `addresses` replace settings of those names. Raises
    ConfigurationError if it is invalid."""
    from cluster.config.http import HttpConfig
    from cluster.config.node import ConfigError, Limits, NodeConfig
    from cluster.storage.wal_config import WalConfig

    # A test checks that the rows of each table match the class.
    limits = cast("Callable[..., Limits]", Limits)
    wal = cast("Callable[..., WalConfig]", WalConfig)
    http = cast("Callable[..., HttpConfig]", HttpConfig)
    node = cast("Callable[..., NodeConfig]", NodeConfig)
    databases, master_name, confirm_pops = settings_of(["redis"])
    try:
        return node(
            **{"ironflow_port": None, **_parameters(chosen, "node"), **(addresses or {})},
            redis_databases=pairs_of(databases, str(chosen[databases.place].value or "")),
            redis_master_name=chosen[master_name.place].value,
            redis_confirm_pops=chosen[confirm_pops.place].value,
            secret=secret,
            encryption_key=encryption_key,
            tls=_tls(chosen),
            repair=repair,
            limits=limits(**_parameters(chosen, "limits")),
            wal=wal(**_parameters(chosen, "wal")),
            http=http(**_parameters(chosen, "http")),
        )
    except ConfigError as error:
        raise ConfigurationError(_with_sources(error, chosen)) from error


def _tls(chosen: Configuration) -> "TlsConfig | None":
    from cluster.config.access import tls_of

    return tls_of(**{name: str(path) for name, path in _parameters(chosen, "tls").items()})


def _parameters(chosen: Configuration, table: str) -> dict[str, Value]:
    values = {row.field: chosen[row.place].value for row in settings_of([table])}
    # The node gets the secret itself, not the file, and log and processes are the command's matter.
    values.pop("secret_file", None)
    values.pop("encryption_key_file", None)
    values.pop("log_format", None)
    values.pop("log_level", None)
    values.pop("processes", None)
    if table == "node" and chosen["node.partitions"].source == DEFAULT:
        del values["partition_count"]  # The data directory may have another.
    if table == "limits":  # `Limits` treats some differently if they are given.
        for row in settings_of([table]):
            if chosen[row.place].source == DEFAULT:
                del values[row.field]
    return {name: value for name, value in values.items() if value is not None}


def _with_sources(error: "ConfigError", chosen: Configuration) -> str:
    rows = [row for row in settings_of(NODE_TABLES) if row.field in error.settings]
    return f"{error} [{'; '.join(f'{row.place}: {chosen[row.place].source}' for row in rows)}]"


def _effective(chosen: Configuration, config: "NodeConfig") -> dict[str, Value | None]:
    """The values in use, including those of settings that were not given."""
    parts = {"node": config, "limits": config.limits, "wal": config.wal}
    found: dict[str, Value | None] = {}
    for row in settings_of(parts):
        value = getattr(parts[row.table], row.field, chosen[row.place].value)
        is_place = row.field in ("node_id", "members", "replication")
        is_text = row.field in ("join", "zone", "trusted_networks", "dialect_listen")
        if is_text or (is_place and config.join):
            value = chosen[row.place].value
        elif row.field == "members":
            value = ",".join(
                f"{each.node_id}={each.address}{each.zone and f'@{each.zone}'}"
                for each in config.members
            )
        found[row.place] = value if isinstance(value, int | float | None) else str(value)
    return found | _stored(chosen, config)


def _stored(chosen: Configuration, config: "NodeConfig") -> dict[str, Value | None]:
    """The settings that were left out, and that an existing data directory tells."""
    from cluster.control.data_directory import read_founding
    from cluster.storage.sealed_files import DataDirectoryError

    try:
        founding = read_founding(config.data_dir)
    except (DataDirectoryError, OSError):
        return {}
    if founding is None:
        return {}
    stored = {"node.partitions": founding.partition_count}
    if founding.replication <= len(config.members):
        stored["node.replication"] = founding.replication
    return {place: value for place, value in stored.items() if chosen[place].source == DEFAULT}


def _secret(chosen: Configuration, place: str, what: str) -> bytes | None:
    from cluster.peers.secret import SecretError, load_secret

    path, source = chosen[place]
    if path is None:
        return None
    try:
        return load_secret(Path(str(path)), what)
    except SecretError as error:
        echo(f"flo: {error} [{place}: {source}]", err=True)
        raise SystemExit(EXIT_FAILED) from error
