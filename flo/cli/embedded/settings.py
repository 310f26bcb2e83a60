"""The settings of a directory's node: those of `flo node`, but without addresses by default."""

import json
import logging
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

from flo._embedded.protocol import SETTINGS_FILE
from flo._util.system import sync_file, sync_folder
from flo.cli.config.errors import ConfigurationError
from flo.cli.config.file import unknown_setting
from flo.cli.config.load import DEFAULT, ResolvedValue, settings_of
from flo.cli.config.setting import Setting, Value, ValueType
from flo.cli.config.values import ValueProblemError, from_toml
from flo.cli.node import NODE_TABLES, build_config

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig

NodeSettings: TypeAlias = dict[str, Value]
"""The given ones by their places, such as "node.listen"."""

_LINGER = Setting("node", "linger_s", ValueType.SECONDS, None, "", least=0, most=86_400)
_LINGER_ALONE_S, _LINGER_WITH_PEERS_S = 5.0, 60.0
_RECOVERY_WAIT = Setting(
    "node", "recovery_wait_s", ValueType.SECONDS, None, "", least=0, most=86_400
)
_RECOVERY_WAIT_S = 25.0
"""Less than the 30 s after which gunicorn kills a worker that has not started."""
_ROWS = {row.place: row for row in (*settings_of(NODE_TABLES), _LINGER, _RECOVERY_WAIT)}
_UNAVAILABLE = {
    "node.data_dir": "pass the directory as the first argument",
    "node.processes": "an embedded node is one process; use `flo node` for more",
    "node.secret": "put the secret into a file, and pass secret_file",
    "node.key": "the client of a directory has all permissions, so omit it",
}
_PEER_SETTINGS = ("node.cluster", "node.join", "node.peer_listen")
_NEED_LISTEN = (
    *("node.advertise", "node.ironflow_port", "node.plain_listen", "node.dialect_listen"),
    "tls.certificate",
)
_NOT_KEPT = (
    *("node.listen", *_NEED_LISTEN, "tls.", "http."),
    *("node.access", "node.open", "node.trusted_networks", _LINGER.place),
)

_logger = logging.getLogger("flo.node")


def checked(given: Mapping[str, Any], cwd: str) -> NodeSettings:
    """With absolute paths, and without units. Raises ConfigurationError."""
    found: NodeSettings = {}
    for place, value in _by_place(given):
        if place in _UNAVAILABLE:
            raise ConfigurationError(f"{_name(place)} is not available: {_UNAVAILABLE[place]}")
        if place not in _ROWS:
            raise ConfigurationError(unknown_setting(place))
        try:
            found[place] = from_toml(_ROWS[place], value)
        except ValueProblemError as error:
            raise ConfigurationError(f"{_name(place)} {error}") from error
        if _ROWS[place].metavar == "FILE":
            found[place] = os.path.normpath(os.path.join(cwd, os.path.expanduser(value)))
    for place in _NEED_LISTEN:
        if found.get(place) and "node.listen" not in found:
            raise ConfigurationError(f"{_name(place)} needs a client address: pass listen too")
    if "node.join" in found and not found.keys() & {"node.peer_listen", "node.cluster"}:
        raise ConfigurationError(
            "join needs peer_listen: pass this machine's address, such as '10.0.0.2:9500'"
        )
    return found


def has_peers(settings: NodeSettings) -> bool:
    return any(place in settings for place in _PEER_SETTINGS)


def kept(last: NodeSettings) -> NodeSettings:
    """For `open` without settings. A lone node drops its ports, and files that no longer exist."""
    if has_peers(last):
        return last
    found = {place: value for place, value in last.items() if not place.startswith(_NOT_KEPT)}
    for place, path in list(found.items()):
        if _ROWS[place].metavar == "FILE" and not os.path.exists(str(path)):
            _logger.warning("%s is missing, so %s is dropped: pass it to open again", path, place)
            del found[place]
    return found


def linger_s(settings: NodeSettings) -> float:
    """How long the node stays after its last opener."""
    default = _LINGER_WITH_PEERS_S if has_peers(settings) else _LINGER_ALONE_S
    return float(settings.get(_LINGER.place, default))


def recovery_wait_s(settings: NodeSettings) -> float:
    """How long `open` waits for the data of a member that has started without it."""
    return float(settings.get(_RECOVERY_WAIT.place, _RECOVERY_WAIT_S))


def differences(running: NodeSettings, wanted: NodeSettings) -> str:
    def shown(value: Value | None) -> str:
        return "not set" if value is None else repr(value)

    return "; ".join(
        f"{_name(place)} is {shown(running.get(place))} there and {shown(wanted.get(place))} here"
        for place in sorted(running | wanted)
        if running.get(place) != wanted.get(place)
    )


def load_last(folder: Path) -> NodeSettings:
    """Those of the last successful start. Raises ConfigurationError."""
    path = folder / SETTINGS_FILE
    try:
        return checked(dict(json.loads(path.read_bytes())), "/")
    except FileNotFoundError:
        return {}
    except (OSError, TypeError, ValueError, ConfigurationError) as error:
        raise ConfigurationError(
            f"cannot read the node's last settings from {path}: {error}. Open the directory with"
            " its settings, or delete this file if it has none"
        ) from error


def store_last(folder: Path, settings: NodeSettings) -> None:
    """Raises OSError."""
    path, content = folder / SETTINGS_FILE, json.dumps(settings, indent=2, sort_keys=True).encode()
    if (path.read_bytes() if path.exists() else b"{}") == content:
        return
    with open(path.with_suffix(".tmp"), "wb") as file:
        file.write(content)
        file.flush()
        sync_file(file.fileno())
    os.replace(file.name, path)
    sync_folder(folder)


def node_config(directory: Path, settings: NodeSettings) -> "NodeConfig":
    """Raises ConfigurationError."""
    from cluster.config.node import NO_ADDRESS
    from cluster.util.addresses import Address, is_this_machine

    chosen = {place: ResolvedValue(row.default, DEFAULT) for place, row in _ROWS.items()}
    given = {"node.ironflow_port": 0, **settings, "node.data_dir": str(directory)}
    chosen |= {place: ResolvedValue(value, "FloClient.open") for place, value in given.items()}
    secret = _read_secret(settings.get("node.secret_file"), "cluster secret")
    key = _read_secret(settings.get("node.encryption_key_file"), "encryption key")
    addresses = {} if "node.listen" in settings else {"listen": NO_ADDRESS}
    if not has_peers(settings):
        addresses["peer_listen"] = Address("127.0.0.1", 0)
    elif "node.peer_listen" not in settings:
        # Not the host's name: many systems resolve their own one to a loopback address.
        own = build_config(chosen, secret=secret, addresses=addresses).own.address
        everywhere = own._replace(host="::" if ":" in own.host else "0.0.0.0")
        addresses["peer_listen"] = own if is_this_machine(own.host) else everywhere
    config = build_config(chosen, secret=secret, encryption_key=key, addresses=addresses)
    _check_join(config)
    return config


def _check_join(config: "NodeConfig") -> None:
    """A node with data ignores `join`, so instances that have each run alone would stay apart."""
    from cluster.assembly.former_cluster import KEEP_WRITES
    from cluster.control.directory_files import read_standing
    from cluster.storage.sealed_files import DataDirectoryError

    if not config.join or config.join[0] == config.own.address:
        return
    with suppress(DataDirectoryError):  # The start reports or repairs it.
        found = read_standing(config.data_dir)
        if found and len(found.document.nodes if found.document else found.founding.zones) == 1:
            raise ConfigurationError(
                f"{config.data_dir} has a cluster of its own, so it cannot join {config.join[0]}:"
                " use an empty directory. If the others are to join this one, list"
                f" {config.own.address} first in join. {KEEP_WRITES}"
            )


def _read_secret(path: Value | None, what: str) -> bytes | None:
    from cluster.peers.secret import SecretError, load_secret

    try:
        return None if path is None else load_secret(Path(str(path)), what)
    except SecretError as error:
        raise ConfigurationError(str(error)) from error


def _by_place(given: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, value in given.items():
        if name in NODE_TABLES and isinstance(value, dict):
            yield from ((f"{name}.{inner}", each) for inner, each in value.items())
        elif name in NODE_TABLES:
            raise ConfigurationError(f"{name} must be a dict with the settings of [{name}]")
        else:
            yield name if "." in name else f"node.{name}", value


def _name(place: str) -> str:
    return place.removeprefix("node.")
