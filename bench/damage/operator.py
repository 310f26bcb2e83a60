"""An operator who runs `flo` commands, and does only what they, the logs or the manual say."""

import json
import re
import shlex
import shutil
import time
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from bench.damage import disks
from bench.damage.deployment import Deployment
from bench.damage.model import WrongAnswer
from cluster.util.saved_writes import recovery_advice

_ENLARGED_BYTES = disks.DISK_BYTES * 9 // 8
"""Enough for writes to resume, and far too little for a second copy of the data."""


class NoRecovery(Exception):
    """The operator has no instruction that helps."""


class Operator:
    def __init__(self, nodes: Deployment) -> None:
        self._nodes = nodes
        self._log = nodes.directory / "commands.log"
        self.output = ""
        """Of the last command."""
        self.findings: dict[str, str] = {}
        """Doctor's last sentences, by code."""
        self._advice: dict[str, str] = {}
        self._kept: list[Path] = []
        """Directories that doctor said to keep, and whose writes are not imported yet."""

    def note(self, text: str) -> None:
        with self._log.open("a") as file:
            print(time.strftime("%X"), text, file=file)

    async def succeeds(self, *words: object) -> bool:
        self.note(" ".join(map(str, ("flo", *words))))
        start = self._log.stat().st_size
        code = await self._nodes.flo(*words, "--host", self._nodes.hosts(*self._nodes.ids))
        self.output = self._log.read_bytes()[start:].decode().strip()
        return code == 0

    async def run(self, *words: object) -> None:
        if not await self.succeeds(*words):
            raise NoRecovery(f"`flo {' '.join(map(str, words))}` failed: {self.output}")

    async def repeat(self, *words: object) -> None:
        while not await self.succeeds(*words):
            await self._restart_ended_nodes()
            await self.ask_doctor()
            if "other_cluster" in self.findings:
                for node in list(self._nodes.substitutes):
                    self.note(f"gives node {node} its own volume")
                    self._kept.append(await self._nodes.attach_volume(node))
            named = " ".join(re.findall(r"`rm -r (.*?)`", self.output))
            paths = [path for path in self._nodes.set_aside() if str(path) in named]
            for path in [each for each in paths if each.name.startswith("diverged-")]:
                self._kept.append(Path(mkdtemp(prefix="kept-", dir=self._nodes.directory)))
                disks.overwrite(self._kept[-1], path)
            self._delete(paths)
            for node in re.findall(r"enlarge the disk of node (\d+): it keeps", self.output):
                self.note(f"enlarges the disk of node {node}")
                disks.mount(self._nodes.data_dir(int(node)), 2 * disks.DISK_BYTES)

    async def wait(self) -> None:
        await self.repeat("cluster", "wait", "--timeout", "5s")

    async def make_healthy(self) -> None:
        """Follows doctor's advice after a repair, so that no repair gains space from it."""
        nodes = self._nodes
        while not await self.ask_doctor():
            if "disk_full" in self.findings and nodes.disk_bytes:
                self.note("enlarges the disks")
                nodes.disk_bytes = _ENLARGED_BYTES
                for node in nodes.ids:
                    disks.mount(nodes.data_dir(node), nodes.disk_bytes)
            elif "writes_set_aside" in self.findings:
                await self._follow(self._advice["writes_set_aside"])
            await self.wait()
        while self._kept:  # The manual has the same commands.
            await self._follow(recovery_advice(str(self._kept.pop())))
        if paths := nodes.set_aside():
            await self.compare_replicas()
            self._delete(paths)

    async def compare_replicas(self) -> None:
        await self.run("cluster", "verify")
        if "repaired" in self.output:
            raise WrongAnswer(f"replicas differed: {self.output}")

    async def ask_doctor(self) -> bool:
        is_healthy = await self.succeeds("doctor", "--json")
        lines = [line for line in self.output.splitlines() if line.startswith("{")]
        report: dict[str, Any] = json.loads(lines[-1]) if lines else {}
        self.findings = {each["code"]: each["sentence"] for each in report.get("findings", ())}
        self._advice = {each["code"]: each["advice"] for each in report.get("findings", ())}
        return is_healthy

    async def _follow(self, advice: str) -> None:
        """Runs its commands in a new directory. Only the imports are given the cluster's address,
        and may report conflicts."""
        nodes, cwd = self._nodes, Path(mkdtemp(prefix="work-", dir=self._nodes.directory))
        await self.wait()
        for command in re.findall("`(.*?)`", advice):
            self.note(command)
            match shlex.split(command):
                case ["mv", source, target]:
                    shutil.move(source, cwd / target)
                    while not await self.ask_doctor() and f"{source} on" in self.output:
                        await self.wait()
                case ["flo", "import", *words]:
                    if (
                        await nodes.flo(
                            "import", *words, "--host", nodes.hosts(*nodes.ids), cwd=cwd
                        )
                        > 1
                    ):
                        raise NoRecovery(f"`{command}` failed")
                case words:
                    if words[0] != "flo" or await nodes.flo(*words[1:], cwd=cwd):
                        raise NoRecovery(f"`{command}` failed")

    def _delete(self, paths: list[Path]) -> None:
        for path in paths:
            self.note(f"deletes {path}")
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()

    async def _restart_ended_nodes(self) -> None:
        nodes = self._nodes
        for node in nodes.ids:
            if (code := nodes.exit_code(node)) is None:
                continue
            last_words = nodes.log(node)[-800:]
            self.note(f"node {node} has ended with code {code}")
            if "Rebuild this node from the others" in last_words:
                nodes.replace_disk(node)
            elif code > 0:  # Not a crash of LMDB on a damaged page, which the next start repairs.
                raise NoRecovery(f"node {node} has ended with code {code}: {last_words}")
            await nodes.start(node)
