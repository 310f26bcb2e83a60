"""How a command gets in: its API key or the cluster's secret, and TLS."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from flo._rpc.credentials import context_of_files, key_from, key_in_file, read_key_file
from flo._rpc.endpoints import asks_for_tls, parse_endpoints
from flo._util.api_keys import ROOT_PREFIX, root_key_of_file
from flo._util.happy_eyeballs import own_addresses
from flo._util.key_files import SECRET_LENGTH_MIN
from flo.cli.config.errors import ConfigurationError
from flo.cli.config.load import Configuration
from flo.cli.config.table import KEY_ENVIRONMENT
from flo.exceptions import InvalidEndpointError, ValidationError

if TYPE_CHECKING:
    from ssl import SSLContext

API_KEY_FLAG, KEY_FILE_FLAG, SECRET_FLAG = "--api-key", "--key-file", "--secret-file"
KEY_FLAG = "--key"
"""An alias of `--api-key`, except after a command that takes an idempotency key."""
SECRET_ENVIRONMENT = "FLO_SECRET_FILE"
_TLS_FLAGS = ("--tls-ca", "--tls-cert", "--tls-key")
_STAYS_HERE = (
    "the cluster's secret is not sent to another machine without TLS, and {host} is not a local "
    "address: run the command on a node's machine with its address, or use --tls or an API key"
)


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files; without `ca` the system's authorities are trusted."""

    ca: str | None
    certificate: str | None
    key: str | None

    def context(self) -> "SSLContext":
        """Raises ConfigurationError."""
        with _as_configuration_error():
            return context_of_files(self.ca, self.certificate, self.key, _TLS_FLAGS)


@dataclass(frozen=True, slots=True)
class Credentials:
    key: str | None = field(default=None, repr=False)
    tls: TlsFiles | None = None
    unused_secret: str = ""
    """Why the file in FLO_SECRET_FILE gives no key."""

    @property
    def must_stay(self) -> bool:
        """Whether the key must not leave this machine."""
        return self.tls is None and (self.key or "").startswith(ROOT_PREFIX)


def credentials_of(
    chosen: Configuration, flags: Mapping[str, str], environment: Mapping[str, str]
) -> Credentials:
    """`flags` are the values of --api-key, --key and --secret-file. Raises ConfigurationError."""
    host = str(chosen["client.host"].value)
    tls = _tls_files(chosen, host)
    key_file, source = chosen["client.key_file"]
    named = [*flags, source] if source == KEY_FILE_FLAG else list(flags)
    if len(named) > 1:
        raise ConfigurationError(
            f"{' and '.join(named)} each specify credentials: pass only one of them"
        )
    for flag in (API_KEY_FLAG, KEY_FLAG):
        if flag in flags:
            return Credentials(_checked(flags[flag], flag), tls)
    if SECRET_FLAG in flags:
        return Credentials(_secret_key(flags[SECRET_FLAG], SECRET_FLAG, host, tls), tls)
    if not named and environment.get(KEY_ENVIRONMENT):
        return Credentials(_checked(environment[KEY_ENVIRONMENT], KEY_ENVIRONMENT), tls)
    if key_file is not None:
        return Credentials(_key_in_file(str(key_file), source), tls)
    if not environment.get(SECRET_ENVIRONMENT):
        return Credentials(None, tls)
    try:
        key = _secret_key(environment[SECRET_ENVIRONMENT], SECRET_ENVIRONMENT, host, tls)
    except ConfigurationError as error:
        # The variable is set for a node, and an open cluster needs no key.
        return Credentials(None, tls, error.message)
    return Credentials(key, tls)


def key_of_secret_file(path: str, source: str) -> str:
    """The key with all permissions. Raises ConfigurationError, which names the `source` of the
    path."""
    with _as_configuration_error():
        secret = read_key_file(path, source).strip()
    if len(secret) < SECRET_LENGTH_MIN:
        raise ConfigurationError(
            f"{path} is not a valid cluster secret: it has fewer than {SECRET_LENGTH_MIN} bytes "
            f"[{source}]"
        )
    return root_key_of_file(secret)


def _key_in_file(path: str, source: str) -> str | None:
    with _as_configuration_error():
        return key_in_file(path, source)


def _secret_key(path: str, source: str, host: str, tls: TlsFiles | None) -> str:
    key = key_of_secret_file(path, source)
    if tls is None and _is_elsewhere(host):
        raise ConfigurationError(f"{_STAYS_HERE.format(host=host)} [{source}]")
    return key


def _is_elsewhere(host: str) -> bool:
    try:
        endpoints = parse_endpoints(host)
    except InvalidEndpointError:
        return False  # The client tells of it.
    return not any(own_addresses(each.host) for each in endpoints)


def _tls_files(chosen: Configuration, host: str) -> TlsFiles | None:
    values = [chosen[f"client.tls_{name}"].value for name in ("ca", "cert", "key")]
    ca, certificate, key = (None if each is None else str(each) for each in values)
    if key is not None and certificate is None:
        source = chosen["client.tls_key"].source
        raise ConfigurationError(
            f"a TLS private key needs its certificate: pass --tls-cert [{source}]"
        )
    if chosen["client.tls"].value or ca or certificate or asks_for_tls(host):
        return TlsFiles(ca, certificate, key)
    return None


def _checked(key: str, source: str) -> str | None:
    with _as_configuration_error():
        return key_from(key, source)


@contextmanager
def _as_configuration_error() -> Iterator[None]:
    try:
        yield
    except ValidationError as error:
        raise ConfigurationError(str(error)) from error
