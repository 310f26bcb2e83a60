"""One trial: returns to the baseline, damages it, starts its nodes, and judges every response."""

import asyncio
import os
from contextlib import ExitStack, suppress
from copy import deepcopy
from itertools import permutations
from random import Random
from typing import TYPE_CHECKING

from bench.chaos.file_damage import DELETED, FLIPPED, KINDS, FileDamage, damage_file, read_files
from bench.damage.baseline import BaselineCluster, settle
from bench.damage.image import empty
from bench.damage.model import ExpectedData, WrongAnswer
from bench.damage.nodes import IDS, POLL_S, RESTORED, TrialNodes
from bench.damage.results import OLD_DIRECTORY, TrialOutcome, TrialResult, limit_of
from flo import FloError

if TYPE_CHECKING:
    from pathlib import Path

PATIENCE_S = 90.0
_KINDS = (*KINDS, *KINDS, FLIPPED, FLIPPED, OLD_DIRECTORY)
"""Their number has no divisor in common with that of the orders, so seeds meet every pair."""
_ORDERS = list(permutations(("damaged", "lagging", "intact")))
_TWO_NODES_MS = 5000
"""Time for a restarted node to stop waiting for the third, and for an election."""
_RESTARTS_MAX = 3


class FileDamageTrial:
    def __init__(self, seed: int, baseline: BaselineCluster, nodes: TrialNodes) -> None:
        self._seed, self._baseline, self._nodes = seed, baseline, nodes
        self._rng = Random(seed)
        self._model = deepcopy(baseline.model)
        self._order = _ORDERS[seed % len(_ORDERS)]
        self._data_dir = nodes.data_dir(baseline.damaged)
        self._backup = nodes.directory / "backup"
        self._backed_up: ExpectedData | None = None
        self._seen: dict[TrialOutcome, str] = {TrialOutcome.HARMLESS: ""}
        self._step = "start"
        self._served_without_intact = False
        self._states: dict[Path, os.stat_result] = {}

    async def run(self) -> TrialResult:
        """Leaves the files and logs in the directory of the nodes."""
        empty(self._nodes.directory, *map(self._nodes.data_dir, IDS))
        for image in self._baseline.images:
            image.restore()
        with ExitStack() as stack:
            damage = self._damage()
            for path in self._data_dir.rglob("data.mdb"):
                # While a file is open, its replacement cannot get the same inode.
                self._states[path] = os.fstat(stack.enter_context(path.open("rb")).fileno())
            if damage.path.endswith("data.mdb") and damage.kind == DELETED:
                self._seen[TrialOutcome.REPAIRED] = ""
            stack.callback(self._nodes.kill, *IDS, RESTORED)
            stack.callback(asyncio.create_task(self._supervise()).cancel)
            try:
                async with asyncio.timeout(PATIENCE_S):
                    await self._exercise()
                    await self._check_backup()
            except TimeoutError:
                self._seen[TrialOutcome.STUCK] = self._step
        outcome = max(self._seen, key=list(TrialOutcome).index)
        return TrialResult(
            *(self._seed, damage.kind, damage.path, damage.offset, " ".join(self._order)),
            limit=limit_of(damage, was_killed=self._baseline.was_killed),
            outcome=outcome,
            detail=self._seen[outcome],
            has_backup=self._backed_up is not None,
            served_without_intact=self._served_without_intact,
        )

    def _damage(self) -> FileDamage:
        kind, earlier = _KINDS[self._seed % len(_KINDS)], self._baseline.earlier
        if kind == OLD_DIRECTORY:
            earlier.restore()
            return FileDamage(kind, ".")
        damage = damage_file(self._data_dir, kind, read_files(earlier.content), self._rng)
        assert damage is not None, "the baseline data must differ from its older copy"
        return damage

    async def _exercise(self) -> None:
        nodes = self._nodes
        first, second, third = (getattr(self._baseline, role) for role in self._order)
        await self._start(first)
        await self._start(second)
        # Reads would start the repair before the backup can meet the damage.
        is_backup_first = third != self._baseline.intact and self._rng.random() < 0.5
        if not is_backup_first:
            has_served = await self._read(TrialOutcome.WRONG, first, second)
            self._served_without_intact = has_served and third == self._baseline.intact
        await self._start(third)
        if is_backup_first:
            await self._back_up()
        self._step = "read from three nodes"
        while not await self._read(TrialOutcome.WRONG, *IDS):
            await asyncio.sleep(POLL_S)
        if not is_backup_first:
            await self._back_up()
        await self._repair()
        self._step = "read without the intact node"
        nodes.kill(self._baseline.intact)
        while not await self._read(
            TrialOutcome.LOST, self._baseline.damaged, self._baseline.lagging
        ):
            await asyncio.sleep(POLL_S)
        nodes.kill(*IDS)

    async def _start(self, node: int) -> None:
        """A node without its files may wait for its peers before it listens."""
        with suppress(TimeoutError):
            async with asyncio.timeout(5):
                await self._nodes.start(node)

    async def _read(self, if_wrong: TrialOutcome, *nodes: int) -> bool:
        """Whether the cluster has answered."""
        try:
            async with self._nodes.client(*nodes, timeout_ms=_TWO_NODES_MS) as client:
                await self._model.check(client)
        except WrongAnswer as wrong:
            self._seen.setdefault(if_wrong, str(wrong))
        except FloError:
            return False
        return True

    async def _back_up(self) -> None:
        self._step = "backup"
        hosts = self._nodes.hosts(*IDS)
        if not await self._nodes.flo("backup", "create", self._backup, "--host", hosts):
            self._backed_up = deepcopy(self._model)

    async def _repair(self) -> None:
        self._step = "repair"
        await settle(self._nodes)
        if self._is_state_replaced():
            self._seen[TrialOutcome.REPAIRED] = ""
        self._step = "verify"
        # Earlier releases lack the command, which is exit code 2.
        hosts = self._nodes.hosts(*IDS)
        while await self._nodes.flo("cluster", "verify", "--host", hosts) not in (0, 2):
            await asyncio.sleep(10 * POLL_S)
        await settle(self._nodes)
        if self._is_state_replaced() and TrialOutcome.REPAIRED not in self._seen:
            self._seen[TrialOutcome.VERIFIED] = ""

    def _is_state_replaced(self) -> bool:
        return not all(
            path.exists() and os.path.samestat(path.stat(), before)
            for path, before in self._states.items()
        )

    async def _check_backup(self) -> None:
        if self._backed_up is None:
            return
        self._step, self._model, nodes = "restore", self._backed_up, self._nodes
        if await nodes.flo("restore", self._backup, "--data-dir", nodes.data_dir(RESTORED)):
            self._seen[TrialOutcome.BAD_BACKUP] = "the restore failed"
            return
        await nodes.start(RESTORED)
        while not await self._read(TrialOutcome.BAD_BACKUP, RESTORED):
            await asyncio.sleep(POLL_S)

    async def _supervise(self) -> None:
        """Restarts the damaged node as a service manager would. If that does not help, empties its
        directory as an operator would."""
        node, restarts = self._baseline.damaged, 0
        while restarts <= _RESTARTS_MAX:
            await asyncio.sleep(POLL_S)
            if (code := self._nodes.exit_code(node)) is not None:
                restarts += 1
                self._seen.setdefault(TrialOutcome.RESTARTED, f"exit code {code}")
                if restarts > _RESTARTS_MAX:
                    self._seen[TrialOutcome.REFUSED if code > 1 else TrialOutcome.STUCK] = (
                        f"exit code {code}"
                    )
                    empty(self._data_dir)
                self._nodes.launch(node)
