"""The setting `dialect_listen`: further addresses for clients, each with a dialect of v1."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from cluster.config.membership import address_of
from cluster.errors import ConfigError
from cluster.util.addresses import Address
from flo.wire.dialects import DIALECTS

LISTENERS_MAX = 16
_SETTING = "dialect_listen"


class DialectListener(NamedTuple):
    dialect: str
    address: Address
    is_plain: bool
    """Like `plain_listen`: without TLS, and for Flo's binary protocol alone."""


def listeners_of(given: Iterable[str | DialectListener] | str) -> tuple[DialectListener, ...]:
    """Reads entries such as "flo-js 127.0.0.1:9010"; one text may have several, with commas
    between. Raises ConfigError."""
    if not isinstance(given, Iterable):
        return (_entry(given),)
    entries = [each for each in given.split(",") if each.strip()] if type(given) is str else given
    found = tuple(each if isinstance(each, DialectListener) else _entry(each) for each in entries)
    if len(found) > LISTENERS_MAX:
        raise ConfigError(
            f"{_SETTING} has {len(found)} entries: at most {LISTENERS_MAX} are allowed", _SETTING
        )
    return found


def _entry(entry: object) -> DialectListener:
    words = entry.split() if isinstance(entry, str) else []
    if len(words) < 2 or words[2:] not in ([], ["plain"]):
        problem = (
            'expected a dialect, an address and optionally "plain", for example "flo-js '
            '127.0.0.1:9010"'
        )
    elif words[0] not in DIALECTS:
        problem = (
            f"the dialects are {', '.join(DIALECTS)}; other SDKs use the main address (listen)"
        )
    elif not (address := address_of(_SETTING, words[1])).port:
        problem = "port 0 is not allowed: clients need a fixed port"
    else:
        return DialectListener(words[0], address, len(words) == 3)
    raise ConfigError(f"{_SETTING} has {entry!r}: {problem}", _SETTING)


def check_listeners(
    listeners: tuple[DialectListener, ...], taken: Mapping[str, int], *, has_tls: bool
) -> None:
    """`taken`: the node's other ports, by their settings. Raises ConfigError."""
    users = {port: name for name, port in taken.items()}
    for each in listeners:
        port = each.address.port
        if port in users:
            problem = (
                f"{_SETTING} has port {port}, which {users[port]} already uses: choose another port"
            )
            raise ConfigError(problem, *dict.fromkeys((_SETTING, users[port])))
        users[port] = _SETTING
        if each.is_plain and not has_tls:
            problem = (
                f"without [tls], {each.address} of {_SETTING} is already unencrypted: remove the "
                "word 'plain'"
            )
            raise ConfigError(problem, _SETTING)
