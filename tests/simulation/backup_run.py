"""A plan's faults, and more that are aimed at holds, on a cluster that is being backed up."""

from dataclasses import replace
from random import Random
from typing import NamedTuple

from cluster.backup.write_barriers import HOLD_S
from cluster.control.topology import CONTROL
from cluster.partition.partition import Partition
from tests.simulation.backup_aims import AIMS
from tests.simulation.backup_clients import Backup, Chain
from tests.simulation.backup_judge import Ledger
from tests.simulation.key_run import drop_late_news_of_keys
from tests.simulation.node import WITH_RUNS
from tests.simulation.run import Run

_CHAINS, _BACKUPS = 4, 2
_AIMED = 0.3
"""The share of holds that a fault is aimed at."""
_CUTTING = 0.25
"""The factor of time while a cut is asked for: a message takes some 30 ms otherwise."""
_OVER = object()


class Hold(NamedTuple):
    node: int
    partition: Partition
    term: int
    seen_at: float
    asked: int
    """The node that makes the cut."""


class BackupRun(Run):
    def __init__(self, plan, aims=AIMS):
        super().__init__(plan, replace(WITH_RUNS, has_keys=True, has_timers=True))
        self.ledger = Ledger()
        self.met = self.ledger.met
        self._scripts = [
            kind(self.world, Random(f"{plan.seed} script {number}"), self.ledger)
            for number, kind in enumerate([Chain] * _CHAINS + [Backup] * _BACKUPS)
        ]
        self.workers += self._scripts
        self._dice = Random(f"{plan.seed} aims")
        self._aims = aims
        self._aim = None
        self._holds = {}
        """By node, partition and the token of the cut."""
        self._deposed = set()

    def _step(self):
        drop_late_news_of_keys(self.world)
        super()._step()
        for script in self._scripts:
            script.act()
        new = self._watch_holds()
        if self._aim is None and new and self._dice.random() < _AIMED:
            aim = self._dice.choice(self._aims)
            self._aim = aim(self, self._dice.choice(new), self._dice)
            self.met[f"aimed: {aim.__name__}"] += 1
            self.time_factor = 1.0
        is_last = self.step == self.plan.steps - 1
        if self._aim is not None and (is_last or next(self._aim, _OVER) is _OVER):
            self._aim = None
            for link in self.world.links.values():
                link.stalled = False
        if self._aim is None:
            self.time_factor = _CUTTING if self._holds else 1.0

    def _watch_holds(self):
        """Checks that none lasts too long; returns new ones that faults can be aimed at."""
        before, self._holds, new = self._holds, {}, []
        asked = [each.waits_at for each in self._scripts if each.is_cutting and each.waits_at]
        for node in self.world.nodes.values():
            for number, partition in node.partitions.items() if node.alive else ():
                holds = node.parts.backups._holds
                if partition.is_held or partition in holds._held:
                    key = (node.node_id, number, holds._token)
                    now, at = self.world.clock.now, self._dice.choice(asked or [0])
                    seen = Hold(node.node_id, partition, partition.group.term, now, at)
                    hold = self._holds[key] = before.get(key, seen)
                    assert node.timers_ran_at <= hold.seen_at + HOLD_S, f"still held: {hold}"
                    if hold is seen and asked:
                        new.append(hold)
                    if partition.group.leads_term != hold.term and key not in self._deposed:
                        self._deposed.add(key)
                        self.met["deposed during a hold"] += 1
        self.met["hold of a partition that the asked node lacks"] += sum(
            each.partition.partition_id not in self.world.nodes[each.asked].numbers for each in new
        )
        return new

    def _quiet_round(self):
        super()._quiet_round()
        self._watch_holds()

    def _settled(self):
        nodes = self.world.nodes.values()
        if not super()._settled() or not all(CONTROL in node.partitions for node in nodes):
            return False
        return self._is_settled(CONTROL, self.world.node_ids)

    def _judge(self):
        super()._judge()
        nodes = self.world.nodes.values()
        assert len({node.partitions[CONTROL].replica.digest() for node in nodes}) == 1
        assert not any(each.is_held for node in nodes for each in node.partitions.values())
        for mark in self.ledger.marks:
            self.ledger.check_mark(mark, self.world.committed[mark.partition][mark.entry])
