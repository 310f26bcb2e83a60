"""The settings that say who gets in, and what is encrypted for clients."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from cluster.errors import ConfigError
from cluster.gate.grants import TrustedNetwork
from cluster.util.addresses import Address
from flo.wire.limits import NAMESPACE_BYTES_MAX
from flo.wire.messages.access import RIGHTS
from flo.wire.messages.engine_terms import ENGINE

NETWORKS_MAX = 1000


@dataclass(frozen=True, slots=True, init=False)
class TlsConfig:
    """The PEM files with which a node serves clients over TLS. They are reloaded on change.

    Attributes:
        certificate: The node's certificate, followed by those of intermediate authorities.
        key: The certificate's private key, without a password.
        client_ca: If set, clients need a certificate from one of these authorities.
    """

    certificate: Path
    key: Path
    client_ca: Path | None

    def __init__(
        self, certificate: Path | str, key: Path | str, client_ca: Path | str | None = None
    ) -> None:
        object.__setattr__(self, "certificate", Path(certificate))
        object.__setattr__(self, "key", Path(key))
        object.__setattr__(self, "client_ca", None if client_ca is None else Path(client_ca))


def tls_of(certificate: str = "", key: str = "", client_ca: str = "") -> TlsConfig | None:
    """None if no file is named. Raises ConfigError."""
    if certificate and key:
        return TlsConfig(certificate, key, client_ca or None)
    if certificate or key or client_ca:
        raise ConfigError(
            "[tls] needs both certificate (--tls-certificate) and key (--tls-key)",
            "certificate",
            "key",
        )
    return None


def check_plain_listen(plain: Address | None, tls: object, taken: Mapping[str, int]) -> None:
    """`taken`: the node's other ports, by their settings. Raises ConfigError."""
    if tls is not None and not isinstance(tls, TlsConfig):
        raise ConfigError(f"tls must be a cluster.TlsConfig, not {type(tls).__name__}", "tls")
    if plain is None:
        return
    if tls is None:
        raise ConfigError(
            "plain_listen is a second address for a node with [tls]; without [tls], listen is "
            "already unencrypted: remove plain_listen, or configure a certificate and its key",
            "plain_listen",
        )
    for name, port in taken.items():
        if port and port == plain.port:
            problem = f"plain_listen and {name} both have port {port}: use different ports"
            raise ConfigError(problem, "plain_listen", name)


def trusted_networks_of(given: Iterable[str | TrustedNetwork] | str) -> tuple[TrustedNetwork, ...]:
    """Reads entries such as "10.1.0.0/16 write shop"; one text may have several, with commas
    between. Raises ConfigError."""
    entries = [each for each in given.split(",") if each.strip()] if type(given) is str else given
    found = tuple(each if isinstance(each, TrustedNetwork) else _network(each) for each in entries)
    if len(found) > NETWORKS_MAX:
        problem = f"trusted_networks has {len(found)} entries: at most {NETWORKS_MAX} are allowed"
        raise ConfigError(problem, "trusted_networks")
    return found


def _network(entry: object) -> TrustedNetwork:
    words = entry.split() if isinstance(entry, str) else []
    scope = words[2].encode(errors="replace") if len(words) == 3 else b""
    if len(words) not in (2, 3) or words[1] not in RIGHTS:
        problem = (
            "expected a network, then read, write or admin, and an optional namespace, for "
            'example "10.1.0.0/16 write shop"'
        )
    elif len(scope) > NAMESPACE_BYTES_MAX or scope == ENGINE:
        problem = (
            f"the namespace must not be reserved, and must have at most {NAMESPACE_BYTES_MAX} bytes"
        )
    else:
        try:
            return TrustedNetwork(ip_network(words[0]), RIGHTS[words[1]], scope)
        except ValueError as error:
            problem = f"{error}; use CIDR notation, for example 10.1.0.0/16"
    raise ConfigError(
        f"trusted_networks has the invalid entry {entry!r}: {problem}", "trusted_networks"
    )


def check_access(access: object, *, is_open: bool, secret: bytes | None) -> None:
    """Raises ConfigError."""
    if access not in ("optional", "required"):
        raise ConfigError(f'access must be "optional" or "required", not {access!r}', "access")
    if access == "required" and not secret:
        raise ConfigError(
            'access = "required" needs the cluster secret, which authorizes creating the first '
            "API key: set secret_file (--secret-file)",
            "access",
        )
    if access == "required" and is_open:
        raise ConfigError(
            'open (--open) contradicts access = "required": remove one of them',
            "is_open",
            "access",
        )
