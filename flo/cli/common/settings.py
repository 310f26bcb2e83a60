"""Settings of client commands, and their options."""

import os
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import wraps
from typing import TYPE_CHECKING, Concatenate, Literal, ParamSpec, TypeAlias, TypeVar, cast

import click

from flo._rpc.endpoints import parse_endpoints
from flo._util.api_keys import looks_like_key
from flo.cli.common.credentials import (
    API_KEY_FLAG,
    KEY_FLAG,
    SECRET_ENVIRONMENT,
    SECRET_FLAG,
    Credentials,
    credentials_of,
)
from flo.cli.common.parameters import TAKES_UNITS
from flo.cli.common.terminal import echo
from flo.cli.config.errors import ConfigurationError
from flo.cli.config.load import (
    DEFAULT,
    Configuration,
    SettingSources,
    load,
    settings_of,
    unknown_variables,
)
from flo.cli.config.setting import Setting, ValueType
from flo.cli.config.table import CONFIG_ENVIRONMENT, CONFIG_FLAG, KEY_ENVIRONMENT
from flo.exceptions import InvalidEndpointError, ValidationError

if TYPE_CHECKING:
    from flo._rpc.observer import ClientObserver
    from flo.client import FloClient

Format: TypeAlias = Literal["text", "json"]

_P = ParamSpec("_P")
_R = TypeVar("_R")
_C = TypeVar("_C", bound=Callable[..., object])
_SHORT = {"--namespace": "-n"}


@dataclass(slots=True)
class Settings:
    """The global options: first as given, then resolved for the command."""

    host: str = ""
    namespace: str = ""
    has_namespace: bool = False
    """Whether a namespace was given; otherwise it is the default."""
    timeout_ms: float = 0
    output_format: Format = "text"
    flags: dict[str, str | None] = field(default_factory=dict[str, str | None])
    config_file: str | None = None
    key_flags: dict[str, str] = field(default_factory=dict[str, str], repr=False)
    """The values of --api-key, --key and --secret-file."""
    credentials: Credentials = field(default_factory=Credentials)
    cluster_identity: str | None = None
    embedded: str | None = None
    """The directory to open; `host` then names it too."""

    @property
    def addresses(self) -> str:
        """`host`, unless that is a directory."""
        return self.host if self.embedded is None else ""

    def client(self, observer: "ClientObserver | None" = None) -> "FloClient":
        """A client that is not connected yet. Raises FloError, ConfigurationError."""
        # Imported late: `flo --help` needs the options, but no client.
        from flo._embedded.protocol import OpenerKind
        from flo.client import FloClient

        if self.embedded is not None:
            arguments = {
                "namespace": self.namespace,
                "timeout_ms": self.timeout_ms,
                "observer": observer,
                "cluster_identity": self.cluster_identity,
            }
            return FloClient._of_directory(self.embedded, {}, arguments, OpenerKind.COMMAND)
        tls = self.credentials.tls
        return FloClient(
            self.host,
            key=self.credentials.key,
            tls=False if tls is None else tls.context(),
            namespace=self.namespace,
            timeout_ms=self.timeout_ms,
            observer=observer,
            cluster_identity=self.cluster_identity,
        )

    def given(self, flags: dict[str, str | None] | None = None) -> SettingSources:
        """The sources for the settings loader, including the command's own flags."""
        own = {place: value for place, value in (flags or {}).items() if value is not None}
        before = {"node.secret_file": self.key_flags.get(SECRET_FLAG)}
        return SettingSources({**before, **self.flags, **own}, os.environ, self.config_file)


def global_options(command: _C) -> _C:
    """Adds the global options, to the top group and to each command; the last one given wins."""
    for setting in reversed(settings_of(["client"])):
        command = option_of(setting, expose_value=False, callback=_keep(setting))(command)
        if setting.name == "key_file":
            command = _API_KEY_OPTION(_KEY_OPTION(_SECRET_OPTION(command)))
    return config_option(command)


def idempotency_option(*names: str, text: str) -> Callable[[_C], _C]:
    """A command's own `--key`, in the place of the global one, which may stand before the
    command. It belongs above `global_options`."""

    def check(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
        if value is not None and looks_like_key(value):
            raise click.BadParameter(
                "this option takes an idempotency key, but the value is an API key: pass it with"
                f" {API_KEY_FLAG} or {KEY_ENVIRONMENT}"
            )
        return value

    return own_key_option(
        click.option(KEY_FLAG, *names, "key", metavar="K", callback=check, help=text)
    )


def own_key_option(own: Callable[[_C], _C]) -> Callable[[_C], _C]:
    """Puts an option in the place of the global `--key`."""

    def replace(command: _C) -> _C:
        options: list[click.Parameter] = vars(command)["__click_params__"]
        options[:] = [each for each in options if KEY_FLAG not in each.opts]
        return own(command)

    return replace


def config_option(command: _C) -> _C:
    """`--config`, which applies to its command and the subcommands."""
    return click.option(
        CONFIG_FLAG,
        metavar="FILE",
        type=click.Path(readable=False),
        expose_value=False,
        callback=_keep_config,
        help=f"Configuration file, for example flo.toml. [{CONFIG_ENVIRONMENT}]",
    )(command)


def option_of(
    setting: Setting,
    *,
    expose_value: bool = True,
    callback: Callable[[click.Context, click.Parameter, str | None], str | None] | None = None,
) -> Callable[[_C], _C]:
    """The option of a setting. It accepts any text, which the loader then parses."""
    kinds: dict[str, click.ParamType[str]] = {
        "DIR": click.Path(file_okay=False, readable=False),
        "FILE": click.Path(readable=False),
    }
    choices = click.Choice(setting.choices, case_sensitive=not setting.ignores_case)
    choice = choices if setting.choices else click.STRING
    default = setting.unset if setting.default is None else setting.default
    units = f" {TAKES_UNITS}" if setting.kind in (ValueType.MILLISECONDS, ValueType.SECONDS) else ""
    short = [_SHORT[setting.flag]] if setting.flag in _SHORT else []
    if setting.kind is ValueType.SWITCH:
        return click.option(
            setting.flag,
            setting.name,
            flag_value="true",
            default=None,
            expose_value=expose_value,
            callback=callback,
            help=f"{setting.help} [{str(default).lower()}; {setting.environment}]",
        )
    return click.option(
        *short,
        setting.flag,
        setting.name,
        metavar=setting.metavar,
        type=kinds.get(setting.metavar, choice),
        expose_value=expose_value,
        callback=callback,
        help=f"{setting.help}{units} [{default}; {setting.environment}]",
    )


def pass_settings(
    command: Callable[Concatenate[Settings, _P], _R],
) -> Callable[_P, _R]:
    """Passes a command its settings, from options, environment, file and defaults."""

    @wraps(command)
    def with_settings(*args: _P.args, **kwargs: _P.kwargs) -> _R:
        settings = click.get_current_context().ensure_object(Settings)
        _resolve(settings)
        return command(settings, *args, **kwargs)

    return with_settings


def _resolve(settings: Settings) -> None:
    chosen = load(["client"], settings.given())
    for warning in unknown_variables(os.environ, near_only=True):
        echo(f"flo: warning: {warning}", err=True)
    settings.host = str(chosen["client.host"].value)
    settings.namespace = str(chosen["client.namespace"].value)
    settings.has_namespace = chosen["client.namespace"].source != DEFAULT
    settings.timeout_ms = float(chosen["client.timeout_ms"].value or 0)
    settings.output_format = cast(Format, chosen["client.format"].value)
    check_host(chosen)
    settings.cluster_identity = identity_of(chosen)
    settings.embedded = _directory_of(chosen)
    if settings.embedded is None:
        settings.credentials = credentials_of(chosen, settings.key_flags, os.environ)
    else:
        settings.host = settings.embedded


def _directory_of(chosen: Configuration) -> str | None:
    """Of a directory and a host, the one from the stronger source counts."""
    directory, host = chosen["client.embedded"], chosen["client.host"]
    if directory.value is None:
        return None
    own, other = (
        ({DEFAULT: 0, f"FLO_{name.upper()}": 2, f"--{name}": 3}).get(value.source, 1)
        for name, value in (("embedded", directory), ("host", host))
    )
    if own == other:
        raise ConfigurationError(
            f"a directory and a host are both set: remove one [{directory.source}; {host.source}]"
        )
    return os.path.abspath(os.path.expanduser(str(directory.value))) if own > other else None


def check_host(chosen: Configuration) -> None:
    """Raises ConfigurationError. The client checks the address too, but does not know its
    source."""
    host, source = chosen["client.host"]
    try:
        parse_endpoints(str(host))
    except InvalidEndpointError as error:
        if source != "--host":
            raise ConfigurationError(f"{error} [client.host: {source}]") from error


def identity_of(chosen: Configuration) -> str | None:
    """The identity of the cluster to expect. Raises ConfigurationError."""
    from flo._rpc.identity import checked_identity

    identity, source = chosen["client.cluster_identity"]
    try:
        return checked_identity(identity)
    except ValidationError as error:
        raise ConfigurationError(f"{error} [client.cluster_identity: {source}]") from error


def _keep(
    setting: Setting,
) -> Callable[[click.Context, click.Parameter, str | None], None]:
    def keep(ctx: click.Context, _param: click.Parameter, value: str | None) -> None:
        if value is None:
            return
        settings = ctx.ensure_object(Settings)
        settings.flags[setting.place] = value
        if setting.name == "format":
            # Usage errors are printed in this format too.
            settings.output_format = cast(Format, value)

    return keep


def _keep_config(ctx: click.Context, _param: click.Parameter, value: str | None) -> None:
    if value is not None:
        ctx.ensure_object(Settings).config_file = value


def _keep_key(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    if value is not None:
        ctx.ensure_object(Settings).key_flags[param.opts[0]] = value


_KEY_OPTION = click.option(
    KEY_FLAG,
    "api_key_alias",
    metavar="KEY",
    expose_value=False,
    callback=_keep_key,
    hidden=True,
    help=f"Alias of {API_KEY_FLAG}, except after a command that takes an idempotency key.",
)
_API_KEY_OPTION = click.option(
    API_KEY_FLAG,
    metavar="KEY",
    expose_value=False,
    callback=_keep_key,
    help="API key. Other users of this machine can see it in the process list. [none; "
    f"{KEY_ENVIRONMENT}]",
)
_SECRET_OPTION = click.option(
    SECRET_FLAG,
    metavar="FILE",
    type=click.Path(readable=False),
    expose_value=False,
    callback=_keep_key,
    help="File with the cluster's secret, which grants all permissions. Works on a node's "
    f"machine or over TLS. [none; {SECRET_ENVIRONMENT}]",
)
