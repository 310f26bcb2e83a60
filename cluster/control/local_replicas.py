"""The replicas that a data directory holds, and their ids: the content of `replicas.json`.

A directory without that file holds the bootstrap replicas of its node.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping  # noqa: TC003  # mypyc needs it
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cluster.control.document import CONTROL
from cluster.levels import ACCESS
from cluster.raft.configuration import FOUNDING, NUMBER_BITS
from cluster.storage.sealed_files import read_sealed

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.control.bootstrap_config import BootstrapConfig

FILE: Final = "replicas.json"
REPAIR_FILE: Final = "repair.json"
"""Of releases before 0.12.0: the partitions in which the node does not vote yet."""


class LocalReplicas(NamedTuple):
    numbers: Mapping[int, int]
    """By partition. A founder names the control partition before it has opened its replica."""
    is_founder: bool = True
    """Whether it is the directory with which its node has founded the cluster."""
    is_removed: bool = False

    def to_json(self) -> dict[str, object]:
        return {**self._asdict(), "numbers": {str(at): each for at, each in self.numbers.items()}}


def of_founder(founding: BootstrapConfig, node_id: int) -> LocalReplicas:
    own = [at for at, nodes in enumerate(founding.replicas) if node_id in nodes]
    return LocalReplicas(dict.fromkeys([*own, CONTROL], FOUNDING))


def load(directory: Path) -> LocalReplicas:
    """Raises DataDirectoryError."""
    content = read_sealed(directory / FILE)
    stored = cast("dict[str, int]", content["numbers"])
    numbers = dict(sorted([(int(at), each) for at, each in stored.items()]))
    return LocalReplicas(numbers, content["is_founder"] is True, content["is_removed"] is True)


def after_repair(directory: Path, held: LocalReplicas, level: int) -> LocalReplicas:
    """Replicas whose repair an earlier release has begun get new ids. Raises DataDirectoryError."""
    repairing = cast("list[int]", read_sealed(directory / REPAIR_FILE)["partitions"])
    if not repairing:
        return held
    if level < ACCESS:
        repairing = [*repairing, CONTROL]
    new = {at: secrets.randbits(NUMBER_BITS) | 1 for at in repairing}
    return LocalReplicas({**held.numbers, **new}, is_founder=False)
