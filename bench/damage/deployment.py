"""The nodes of a sequence, whose number, disks and addresses change."""

import asyncio
import os
import re
import shutil
import signal
from collections import defaultdict
from contextlib import ExitStack, suppress
from pathlib import Path

from bench.damage import child, disks
from bench.damage.image import empty
from bench.damage.nodes import POLL_S, TrialNodes
from cluster.config.limits import Limits
from cluster.control.directory_files import FOUNDING_FILE, read_founding_file
from cluster.held_ports import HOST, HeldPorts
from cluster.storage.wal_config import WalConfig

PARTITIONS = 3
_LIMITS = Limits(
    value_bytes_max=128 << 10, batch_bytes_max=128 << 10, log_bytes_max=1 << 20, takeover_wait_s=0.5
)
_WAL = WalConfig(segment_bytes=512 << 10, batch_bytes_max=384 << 10, groups_max=8)


class Deployment(TrialNodes):
    """With a `disk_bytes` of 0, disks are plain directories."""

    def __init__(self, directory: Path, count: int, replication: int, disk_bytes: int) -> None:
        super().__init__(directory, are_real=False)
        self.ids = list(range(1, count + 1))
        self.last_id = count
        self.founders = self.ids.copy()
        """The `cluster` setting of these nodes. All others have `join`."""
        self.replication, self.disk_bytes = replication, disk_bytes
        self.substitutes: dict[int, Path] = {}
        """The directories that nodes have instead of their own volumes."""
        self._main = child.embed_node
        self._held = ExitStack()
        self._port_pairs = defaultdict[int, list[int]](
            lambda: self._held.enter_context(HeldPorts(2)).numbers
        )

    def clone(self, directory: Path) -> "Deployment":
        """The same settings with other addresses, and no data yet."""
        clone = Deployment(directory, 0, self.replication, 0)
        clone.ids, clone.founders, clone.last_id = self.ids, self.founders, self.last_id
        clone._main = child.embed_clone
        return clone

    def data_dir(self, node: int) -> Path:
        return self.substitutes.get(node) or super().data_dir(node)

    async def attach_volume(self, node: int) -> Path:
        """Restarts a node on its own volume, and returns the substitute."""
        self.kill(node)
        substitute = self.substitutes.pop(node)
        await self.start(node)
        return substitute

    def held(self, keys: list[str]) -> list[str]:
        """Those of the writers' keys that occur in a file of an attached directory."""
        found: set[bytes] = set()
        for path in [each for node in self.ids for each in self.data_dir(node).rglob("*")]:
            with suppress(OSError):
                found.update(re.findall(rb"\{\d+\}[\w-]+\.", path.read_bytes()))
        return [key for key in keys if key.encode() in found]

    def port(self, node: int) -> int:
        return self._port_pairs[node][0]

    def peer(self, node: int) -> str:
        return f"{HOST}:{self._port_pairs[node][1]}"

    def cluster_list(self) -> str:
        return ",".join(f"{node}={self.peer(node)}" for node in self.founders)

    def change_addresses(self) -> None:
        """The old ports stay reserved, so that no other cluster gets them."""
        self._port_pairs.clear()

    def launch(self, node: int) -> None:
        settings: dict[str, object] = {"limits": _LIMITS, "wal": _WAL}
        settings |= {"listen": self.hosts(node), "peer_listen": self.peer(node)}
        settings |= {"data_dir": self.data_dir(node), "node_id": node if node in self.ids else None}
        if node in self.founders:
            settings |= {"members": self.cluster_list(), "replication": self.replication}
            settings["partition_count"] = PARTITIONS
        else:
            settings["join"] = [self.peer(each) for each in self.ids if each != node]
        self._processes[node] = self._spawn(f"node-{node}", self._main, settings)

    async def start_all(self) -> None:
        await asyncio.gather(*map(self.start, self.ids))

    def replace_disk(self, node: int) -> None:
        """Kills the node, and leaves it an empty disk."""
        self.kill(node)
        directory = self.data_dir(node)
        if not directory.exists():
            directory.mkdir()
            if self.disk_bytes:
                disks.mount(directory, self.disk_bytes)
                self._held.callback(disks.unmount, directory)
        empty(directory)

    def disk_used(self) -> float:
        """The used share of the fullest disk."""
        used = max(shutil.disk_usage(self.data_dir(node)).used for node in self.ids)
        return used / self.disk_bytes if self.disk_bytes else 0.0

    async def snapshot(self, targets: dict[int, Path]) -> None:
        """Copies the disks of running nodes, all at one moment."""
        self._signal(signal.SIGSTOP, *targets)
        await asyncio.sleep(POLL_S)
        for node, target in targets.items():
            disks.overwrite(target, self.data_dir(node))
        self._signal(signal.SIGCONT, *targets)

    def log(self, node: int) -> str:
        return (self.directory / f"node-{node}.log").read_text()

    def set_aside(self) -> list[Path]:
        patterns = ("damaged-*", "diverged-*", "rolled-back.txt", "state/set-aside-*.mdb")
        return [path for n in self.ids for each in patterns for path in self.data_dir(n).glob(each)]

    def incarnations(self) -> list[object]:
        """A node takes a new one when it gives up its data or its votes."""
        files = [self.data_dir(node) / FOUNDING_FILE for node in self.ids]
        return [read_founding_file(each)["incarnation"] for each in files]

    def close(self) -> None:
        super().close()
        self._held.close()

    def _signal(self, number: int, *nodes: int) -> None:
        for node in nodes:
            if pid := self._processes[node].pid:
                os.kill(pid, number)
