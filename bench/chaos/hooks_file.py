"""Reads the file of `flo chaos --hurt`: which cluster may be hurt, and with which commands."""

import difflib
import re
import shlex
import shutil
import tomllib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from flo._util.durations import amount_of

BYTES_MAX = 64 << 10
TIMEOUT_S, TIMEOUT_S_MAX = 60, 600
HEALED_BY = {
    "kill": "start",
    "stop": "start",
    "freeze": "thaw",
    "isolate": "reconnect",
    "cut": "heal",
    "slow": "unslow",
    "power_off": "power_on",
}
"""Each command that hurts, and the one that undoes it."""
_OF_PAIRS = ("cut", "heal")
_KEYS = ("cluster", "timeout", "commands", "nodes")
_PLACE = re.compile(r"\{\{|\}\}|\{([\w.-]*)\}")
_NAME = re.compile(r"[A-Za-z_][\w-]*", re.ASCII)
_NODE_ID = re.compile(r"[1-9][0-9]{0,9}")
_UTF_16 = (b"\xff\xfe", b"\xfe\xff")


class HooksError(Exception):
    """A mistake in the file; the message has the remedy."""


@dataclass(frozen=True)
class HooksConfig:
    """What the file says."""

    path: Path
    """Absolute. The commands run in its directory."""
    cluster_id: str
    timeout_s: float
    commands: Mapping[str, list[str]]
    values: Mapping[int, Mapping[str, str]]
    """Of each node, by name."""

    def arguments(self, name: str, node: int, peer: int | None = None) -> list[str]:
        """A command with its placeholders filled in. Raises HooksError."""
        known = {"node": str(node), **self.values.get(node, {})}
        if peer is not None:
            known["peer"] = str(peer)
            known |= {f"peer.{key}": value for key, value in self.values.get(peer, {}).items()}

        def fill(found: re.Match[str]) -> str:
            if found[1] is None:
                return found[0][0]
            if found[1] not in known:
                whose = peer if found[1].startswith("peer.") else node
                raise HooksError(_unfilled(name, found[1], whose, known))
            return known[found[1]]

        return [_PLACE.sub(fill, each) for each in self.commands[name]]

    def check(self, cluster_id: str, nodes: Collection[int]) -> None:
        """Raises HooksError unless the file is for this cluster, and fits all its nodes."""
        if cluster_id != self.cluster_id:
            # The id stays untold, so that nobody copies it without a look at the cluster.
            raise HooksError(
                f"the file allows faults in cluster {self.cluster_id!r}, but --host points to "
                "another cluster. Check --host; `flo cluster status` shows the id"
            )
        if strangers := sorted(set(self.values) - set(nodes)):
            members = ", ".join(map(str, sorted(nodes)))
            raise HooksError(
                f"[nodes.{strangers[0]}] is not a cluster member: the members are {members}"
            )
        for name in self.commands:
            for node in nodes:
                for peer in set(nodes) - {node} if name in _OF_PAIRS else (None,):
                    program = self.arguments(name, node, peer)[0]
                    if not shutil.which(self.path.parent / program if "/" in program else program):
                        raise HooksError(
                            f"commands.{name}: {program!r} was not found or is not executable. "
                            "Use a program on the PATH, or a path relative to this file"
                        )


def read(path: Path) -> HooksConfig:
    """Raises HooksError."""
    document = _parse(path)
    for key in document:
        if key in HEALED_BY or key in HEALED_BY.values():
            raise HooksError(f"{key} belongs in the [commands] section")
        _check_known("key", key, _KEYS)
    cluster_id = document.get("cluster")
    if not isinstance(cluster_id, str) or not cluster_id.strip():
        raise HooksError(
            'the file must name the target cluster: write cluster = "ID" in its first line, with '
            "the id that `flo cluster status` shows"
        )
    return HooksConfig(
        path.absolute(),
        cluster_id.strip(),
        _timeout_s(document.get("timeout", TIMEOUT_S)),
        _commands(document.get("commands")),
        _values(document.get("nodes", {})),
    )


def meant(name: str, known: Collection[str]) -> str:
    """The remedy for a name that is not among these."""
    near = difflib.get_close_matches(name.lower(), known, n=1)
    return f"did you mean {near[0]}?" if near else f"choose from {', '.join(known)}"


def _parse(path: Path) -> dict[str, object]:
    try:
        with path.open("rb") as file:
            data = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise HooksError(f"the file cannot be read: {error.strerror}") from error
    if len(data) > BYTES_MAX:
        raise HooksError(
            f"the file has more than {BYTES_MAX >> 10} KiB: check that it is a hooks file"
        )
    try:
        text = data.decode("utf-16" if data.startswith(_UTF_16) else "utf-8-sig")
    except UnicodeDecodeError as error:
        raise HooksError("the file is not UTF-8 text: save it as UTF-8") from error
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise HooksError(
            f'the file is not valid TOML: {error}. Write a command as kill = ["./kill.sh", '
            f'"{{node}}"]'
        ) from error


def _check_known(what: str, name: str, known: Collection[str]) -> None:
    if name not in known:
        raise HooksError(f"unknown {what} {name!r}: {meant(name, known)}")


def _timeout_s(given: object) -> float:
    seconds = None if isinstance(given, bool) else amount_of(given, 1000)
    if seconds is None or not 1 <= seconds <= TIMEOUT_S_MAX:
        raise HooksError(f'timeout must be from 1 to {TIMEOUT_S_MAX} seconds, for example "30s"')
    return seconds


def _commands(given: object) -> dict[str, list[str]]:
    if not isinstance(given, dict) or not given:
        raise HooksError(
            "the file has no commands: add a [commands] section, for example with kill and start"
        )
    for name, arguments in given.items():
        if name in _KEYS:
            raise HooksError(f"{name} belongs above the [commands] section")
        _check_known("command", name, list(dict.fromkeys([*HEALED_BY, *HEALED_BY.values()])))
        _check_arguments(name, arguments)
    for hurt, heal in HEALED_BY.items():
        if hurt in given and heal not in given:
            raise HooksError(f"commands.{hurt} needs commands.{heal}, which undoes it")
    for name in given:
        hurts = [hurt for hurt, heal in HEALED_BY.items() if heal == name]
        if hurts and not any(hurt in given for hurt in hurts):
            raise HooksError(f"commands.{name} has nothing to undo: add {' or '.join(hurts)}")
    return given


def _check_arguments(name: str, given: object) -> None:
    if not isinstance(given, list) or not given or not all(isinstance(a, str) for a in given):
        raise HooksError(
            f"commands.{name} must be a list of strings, because it runs without a shell: write "
            f'{name} = ["./{name}.sh", "{{node}}"]'
        )
    if any("\0" in each for each in given):
        raise HooksError(f"commands.{name} must not contain a NUL character")
    places = [found[1] for each in given for found in _PLACE.finditer(each) if found[1]]
    of_peer = [each for each in places if each.partition(".")[0] == "peer"]
    if of_peer and name not in _OF_PAIRS:
        raise HooksError(
            f"commands.{name} uses {{{of_peer[0]}}}, which is available only in commands.cut and "
            "commands.heal"
        )
    if name in HEALED_BY and len(of_peer) == len(places):
        raise HooksError(
            f"commands.{name} would target the same node each time: put {{node}} into "
            f"{shlex.join(given)[:80]}"
        )
    if name == "cut" and not of_peer:
        raise HooksError(
            "commands.cut needs {peer}; to disconnect a node from all peers, use commands.isolate"
        )


def _values(given: object) -> dict[int, dict[str, str]]:
    example = 'for example, write [nodes.1] followed by host = "flo-1"'
    if not isinstance(given, dict):
        raise HooksError(f"`nodes` must contain a table for each node: {example}")
    found: dict[int, dict[str, str]] = {}
    for node, values in given.items():
        if not _NODE_ID.fullmatch(node) or not isinstance(values, dict):
            raise HooksError(f"nodes.{node} must be a table named after a node id: {example}")
        for name, value in values.items():
            if not _NAME.fullmatch(name) or name in ("node", "peer"):
                raise HooksError(
                    f"nodes.{node}: invalid variable name {name!r}: use letters, digits, _ and -; "
                    "the names node and peer are reserved"
                )
            if type(value) not in (str, int) or "\0" in str(value):
                raise HooksError(f"nodes.{node}.{name} must be a string or an integer")
        found[int(node)] = {name: str(value) for name, value in values.items()}
    return found


def _unfilled(command: str, place: str, node: int | None, known: Collection[str]) -> str:
    return (
        f"commands.{command} has {{{place}}}, for which node {node} has no value. Set it below"
        f" [nodes.{node}], or write {{{{{place}}}}} for plain braces; {meant(place, known)}"
    )
