"""Advice for operators when damaged data stops a node or one of its replicas."""

import logging
import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from cluster.control.directory_files import state_folder
from cluster.errors import DataDamagedError, LogEndLostError, LogLostError
from cluster.partition.status import ReplicaStatus
from cluster.repair.rules import can_spare_voter
from cluster.storage.wal_errors import WalDamaged

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.config.node import NodeConfig
    from cluster.partition.partition import Partition

logger = logging.getLogger("flo.node")

_RESTORE = "`flo restore DIR --data-dir NEW`"
_BY_ITSELF = "This node repairs itself as soon as the others have a majority without it. Otherwise:"
_JOIN_MAX = 3


class PeerReplicaAvailability(NamedTuple):
    """Whether the other nodes have the data, and a majority, of all partitions in which this node
    votes."""

    have_data: bool
    have_majority: bool
    addresses: tuple[str, ...] = ()


class RepairAdvice:
    """Repair instructions, as shell commands. `command` starts this node. If `others_of` has no
    result, the members are taken from the settings."""

    def __init__(
        self,
        config: "NodeConfig",
        command: str,
        others_of: "Callable[[NodeConfig], PeerReplicaAvailability | None] | None" = None,
        founding_options: dict[str, int] | None = None,
    ) -> None:
        self._founding_options = founding_options or {}
        self._others_of = others_of
        self._config = config
        self._command = command
        self._told: set[Partition] = set()

    def after_refusal(self, error: DataDamagedError) -> str:
        """The advice for a refused start. A single node that has lost data gets the one
        command that accepts the loss."""
        config = self._config
        others = None if self._others_of is None else self._others_of(config)
        has_peers = bool(others.addresses if others else config.join or config.members[1:])
        # A state may be rebuilt, and a log that is missing entirely may only be unmounted.
        may_be_whole = error.partition is not None or type(error) is LogLostError
        if has_peers or config.member or may_be_whole:
            return self.how_to_repair(error.partition)
        source = config.data_dir.resolve()
        # Beside a mount point, the data would be outside its volume.
        is_volume = os.path.ismount(source)
        target = _free_name(source / "restored" if is_volume else Path(f"{source}.restored"))
        salvage = "" if isinstance(error, LogEndLostError) else " --salvage"
        return (
            "Nothing was deleted. No other node has this node's data. If this is a copy of a "
            "running node, stop that node and copy it again. Otherwise restore an intact copy of "
            "the damaged file, or a backup, or accept that acknowledged writes may be lost:\n"
            f"  flo restore {_quoted(source)} --data-dir {_quoted(target)}{salvage}\n"
            f"Then use {target} as the data directory."
        )

    def how_to_repair(self, state_of: int | None = None) -> str:
        """The repair instructions for this node. `state_of` names a partition if only its state is
        damaged."""
        data_dir, command = self._config.data_dir, self._command
        lines = ["Nothing was deleted. Stop this node if it runs."]
        if state_of is not None:
            lines += [
                "Rebuild this state from the node's own snapshot and log:",
                _move_away(state_folder(data_dir, state_of)),
                f"  {command}",
                "If the error occurs again:",
            ]
        stored = None if self._others_of is None else self._others_of(self._config)
        others = stored or PeerReplicaAvailability(
            self._config.replication > 1, can_spare_voter(self._config.replication)
        )
        if not others.have_data:
            lines.append(
                "No other node has this node's data: restore an intact copy of the damaged file, "
                "recover the readable data with `flo restore --salvage`, or create a new cluster "
                f"from this data directory or from a backup: {_RESTORE}"
            )
        elif not others.have_majority:
            lines.append(
                "The other nodes have no majority without this node: restore an intact copy of "
                "the damaged file, or create a new cluster from a backup, or from their data "
                f"directories: {_RESTORE}"
            )
        else:
            lines += [
                "Rebuild this node from the others, which must stay up until it is ready:",
                _move_away(data_dir),
                f"  {self._start_empty(others)}",
                (
                    "If the others are lost permanently, create a new cluster from a backup,"
                    " or from "
                    f"the data directories that are left: {_RESTORE}"
                ),
            ]
        return "\n".join(lines)

    def _start_empty(self, others: PeerReplicaAvailability) -> str:
        """The command that starts this node with an empty data directory. Without the added
        options, a node that bootstrapped the cluster alone would create another cluster, and a node
        that joined would get a new id."""
        config, command = self._config, self._command
        if config.member:
            return command  # It joins through member 0, and its address tells its id.
        words = [each.partition("=")[0] for each in shlex.split(command)]
        if not config.join and len(config.members) == 1:
            command += f" --join {shlex.quote(','.join(others.addresses[:_JOIN_MAX]))}"
        elif not config.join:
            options = self._founding_options.items()
            return command + "".join([f" {name} {n}" for name, n in options if name not in words])
        return command if "--id" in words else f"{command} --id {config.node_id}"

    def log_stopped(
        self, partitions: "Mapping[int, Partition]", needs_operator: "Callable[[int], bool]"
    ) -> None:
        """Logs the advice once for each replica that has stopped for a damaged log, or for a
        damaged state that `needs_operator`."""
        data_dir = self._config.data_dir
        for number, partition in partitions.items():
            if not partition.is_stopped or partition in self._told:
                continue
            if partition.status is ReplicaStatus.DAMAGED and needs_operator(number):
                place = state_folder(data_dir, number) / "data.mdb"
                self._log(partition, place, self.how_to_repair(number))
            elif partition.stop_cause.error_type is WalDamaged:
                self._log(partition, data_dir / "wal", f"{_BY_ITSELF}\n{self.how_to_repair()}")

    def _log(self, partition: "Partition", place: Path, advice: str) -> None:
        self._told.add(partition)
        logger.critical(
            "partition %d of this node has stopped: damage in %s: %s.\n%s",
            *(partition.partition_id, place, partition.stop_reason, advice),
        )


def _free_name(path: Path) -> Path:
    target, number = path, 1
    while target.exists():
        number += 1
        target = path.with_name(f"{path.name}-{number}")
    return target


def _move_away(path: Path) -> str:
    target = _free_name(path.with_name(f"{path.name}.damaged"))
    if os.path.ismount(path):
        # A mount point cannot be renamed.
        return f"  mkdir {_quoted(target)} && mv {_quoted(path)}/* {_quoted(target)}"
    return f"  mv {_quoted(path)} {_quoted(target)}"


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))
