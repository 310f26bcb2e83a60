"""What can happen to a cluster, each with the manual's procedure up to its last
`flo cluster wait`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from random import Random
from tempfile import mkdtemp

from bench.chaos.file_damage import KINDS, STALE, damage_file
from bench.damage.deployment import Deployment
from bench.damage.disks import overwrite
from bench.damage.model import WrongAnswer
from bench.damage.nodes import POLL_S
from bench.damage.operator import Operator
from bench.damage.writers import CLONE_KEYS, Writers
from flo import FloError

_COPIES_APART_S = 1.0
_CLONE_S = 3.0
_START_GAPS_S = (0.0, 0.0, 1.0, 3.0)
_ELECTION_S = 10.0
"""How long nodes get to acknowledge a write, which they may rightly refuse."""


class Incidents:
    def __init__(
        self, nodes: Deployment, operator: Operator, writers: Writers, rng: Random
    ) -> None:
        self._nodes, self._operator, self._writers, self._rng = nodes, operator, writers, rng

    async def lost_disk(self) -> None:
        await self._replace(self._rng.choice(self._nodes.ids))

    async def rolling_replacement(self) -> None:
        for node in self._shuffled():
            await self._replace(node)
            await self._operator.wait()

    async def crash_during_repair(self) -> None:
        repaired, other, *_ = self._shuffled()
        await self._replace(repaired)
        await asyncio.sleep(self._rng.uniform(0, 2.5))
        crashed = self._rng.choice(([repaired], [other], self._nodes.ids))
        self._operator.note(f"nodes {crashed} crash")
        self._nodes.kill(*crashed)
        await asyncio.gather(*map(self._nodes.start, crashed))

    async def damaged_file(self) -> None:
        """No stale block: in a state, it may give wrong answers until the comparison."""
        node, rng = self._rng.choice(self._nodes.ids), Random(self._rng.random())
        self._nodes.kill(node)
        kind = rng.choice([each for each in KINDS if each != STALE])
        damage = damage_file(self._nodes.data_dir(node), kind, {}, rng)
        self._operator.note(f"node {node} has {damage}")
        await self._nodes.start(node)
        await self._operator.wait()
        await self._operator.repeat("cluster", "verify")

    async def one_rollback(self) -> None:
        """The other nodes stay up, since only they can tell that the copy is old."""
        node = self._rng.choice(self._nodes.ids)
        copy = await self._copy(node)
        self._nodes.kill(node)
        self._put_back(node, copy, in_place=self._rng.random() < 0.5)
        await self._nodes.start(node)

    async def general_rollback(self, *, in_place: bool = False) -> None:
        kept = len(self._writers.keys)
        copies = {node: await self._copy(node) for node in self._shuffled()}
        await self._lose_writes_after(kept)
        for node, copy in copies.items():
            self._put_back(node, copy, in_place=in_place)
        await self._start_everything()

    async def general_rollback_in_place(self) -> None:
        await self.general_rollback(in_place=True)

    async def clone(self) -> None:
        """Copies of all nodes but one run and get writes, while one of their originals restarts."""
        nodes, copied = self._nodes, self._shuffled()[1:]
        restarted, outlasts_restart = copied[0], self._rng.random() < 0.5
        for option in ("--wait", "--undo"):  # A change of members stores the addresses.
            await self._operator.repeat("cluster", "drain", restarted, option)
        incarnations = nodes.incarnations()
        with closing(nodes.clone(self._new_folder("clone"))) as clone:
            self._operator.note(f"nodes {copied} are cloned, and node {restarted} restarts")
            await nodes.snapshot({node: clone.data_dir(node) for node in copied})
            await asyncio.gather(*map(clone.start, copied))
            await _write_to_clone(clone, copied)
            await nodes.stop(restarted)
            await _write_to_clone(clone, copied)
            if not outlasts_restart:
                clone.kill(*copied)
            await nodes.start(restarted)
            await self._operator.wait()
        logs = "".join(map(nodes.log, nodes.ids))
        if any(clone.hosts(node) in logs for node in copied):
            raise WrongAnswer("the clone dialed an original, which its settings do not name")
        if nodes.set_aside() or nodes.incarnations() != incarnations:
            raise WrongAnswer("the clone made an original give up its data or its votes")

    async def new_addresses(self) -> None:
        await self._writers.stop()
        self._nodes.kill(*self._nodes.ids)
        self._nodes.change_addresses()
        self._nodes.founders = []
        await self._start_everything()

    async def grow_or_shrink(self) -> None:
        """From three nodes to five, or back. A node may be dead when it is removed."""
        nodes = self._nodes
        if len(nodes.ids) == 3:
            for _ in range(2):
                nodes.last_id += 1
                nodes.replace_disk(nodes.last_id)
                await nodes.start(nodes.last_id)
                nodes.ids.append(nodes.last_id)
            return
        await self._operator.repeat("cluster", "set", "replication=3", "--wait")
        for node in self._shuffled()[:2]:
            nodes.ids.remove(node)
            if self._rng.random() < 0.5:
                nodes.kill(node)
            await self._operator.repeat("cluster", "remove", node)
            await self._operator.wait()
            nodes.replace_disk(node)

    async def lost_majority(self) -> None:
        """Restores from the last of three nodes. Two of five may lack a partition, so five nodes
        are restored from a backup."""
        nodes, kept = self._nodes, len(self._writers.keys)
        if len(nodes.ids) == 3:
            source = nodes.data_dir(self._rng.choice(nodes.ids))
            await self._operator.wait()
        else:
            source = self._new_folder("backup")
            await self._operator.run("backup", "create", source)
        await asyncio.sleep(_COPIES_APART_S)
        await self._lose_writes_after(kept)
        nodes.founders, nodes.last_id, nodes.replication = nodes.ids.copy(), max(nodes.ids), 3
        new, members = self._new_folder("restored"), nodes.cluster_list()
        await self._operator.run("restore", source, "--data-dir", new, "--cluster", members)
        for node in nodes.ids:
            self._put_back(node, new / f"node-{node}", in_place=False)
        await self._start_everything()

    async def no_volumes(self) -> None:
        await self._without_volumes(self._shuffled(), gets_writes=True)

    async def missing_volumes(self) -> None:
        emptied = self._shuffled()[: self._rng.randint(1, len(self._nodes.ids))]
        await self._without_volumes(emptied, gets_writes=self._rng.random() < 0.5)

    async def foreign_volumes(self) -> None:
        """Another cluster with the same settings gets writes, and some nodes keep its volumes."""
        nodes = self._nodes
        foreign = self._shuffled()[: self._rng.randrange(1, len(nodes.ids))]
        await self._detach(nodes.ids)
        async with self._other_writers() as others:
            await self._start_in_any_order(nodes.ids, others)
            nodes.kill(*nodes.ids)
            # Nodes that all have `join` bootstrap nothing.
            nodes.substitutes = {at: nodes.substitutes[at] for at in foreign if others.keys}
        self._operator.note(f"nodes {list(nodes.substitutes)} have another cluster's volumes")
        await self._start_in_any_order(nodes.ids)

    async def old_majority(self, *, serves_first: bool = False) -> None:
        """A majority returns to copies of one moment."""
        nodes, writers = self._nodes, self._writers
        copied, kept = self._shuffled()[: len(nodes.ids) // 2 + 1], len(writers.keys)
        copies = {node: self._new_folder("copy") for node in copied}
        await nodes.snapshot(copies)
        await _written(writers)
        nodes.kill(*nodes.ids)
        await writers.stop()
        in_place = serves_first or self._rng.random() < 0.5  # New files would wait for 30 s.
        self._operator.note(f"nodes {copied} return to copies, in place: {in_place}")
        for node, copy in copies.items():
            self._put_back(node, copy, in_place=in_place)
        writers.keys[kept:] = nodes.held(writers.keys[kept:])
        writers.highest.clear()  # The manual says that versions and tokens may repeat.
        async with self._other_writers() as others:
            first = copied if serves_first else []
            await self._start_in_any_order(first, others if first else None)
            await self._start_in_any_order([node for node in nodes.ids if node not in first])

    async def old_majority_first(self) -> None:
        await self.old_majority(serves_first=True)

    async def _without_volumes(self, emptied: list[int], *, gets_writes: bool) -> None:
        """All nodes restart, these on empty directories, and get their volumes back one by one."""
        await self._detach(emptied)
        directories = [*self._nodes.substitutes.values()]
        async with self._other_writers() as others:
            if not gets_writes:
                await others.stop()
            await self._start_in_any_order(self._nodes.ids, others if gets_writes else None)
            for node in emptied:
                await self._operator.succeeds("cluster", "wait", "--timeout", "4s")
                self._operator.note(f"node {node} gets its volume back")
                await self._nodes.attach_volume(node)
        await self._operator.wait()
        directories += map(self._nodes.data_dir, self._nodes.ids)
        if any(any(each.glob("diverged-*")) for each in directories):
            raise WrongAnswer("two clusters have merged, and one has set its data aside")

    async def _detach(self, emptied: list[int]) -> None:
        self._nodes.kill(*self._nodes.ids)
        await self._writers.stop()
        self._operator.note(f"nodes {emptied} start on empty directories")
        self._nodes.substitutes = {node: self._new_folder("substitute") for node in emptied}

    @asynccontextmanager
    async def _other_writers(self) -> AsyncIterator[Writers]:
        """They write to whichever history answers. Later checks expect those of their writes that
        the directories hold which are attached at the end."""
        others = Writers(f"other-{self._rng.getrandbits(32)}-")
        others.start(self._nodes.hosts(*self._nodes.ids))
        try:
            yield others
        finally:
            await others.stop()
        self._writers.keys += self._nodes.held(others.keys)

    async def _start_in_any_order(self, started: list[int], writers: Writers | None = None) -> None:
        for at, node in enumerate(self._rng.sample(started, len(started))):
            await asyncio.sleep(self._rng.choice(_START_GAPS_S) if at else 0)
            self._operator.note(f"node {node} starts")
            self._nodes.launch(node)  # One that cannot join never listens.
        if writers is not None:
            await _written(writers)

    async def _replace(self, node: int) -> None:
        self._operator.note(f"node {node} gets an empty disk")
        self._nodes.replace_disk(node)
        await self._nodes.start(node)

    async def _copy(self, node: int) -> Path:
        self._operator.note(f"node {node} is copied")
        copy = self._new_folder("copy")
        await self._nodes.snapshot({node: copy})
        await asyncio.sleep(_COPIES_APART_S)
        return copy

    def _put_back(self, node: int, copy: Path, *, in_place: bool) -> None:
        if not in_place:
            self._nodes.replace_disk(node)
        overwrite(self._nodes.data_dir(node), copy)

    async def _lose_writes_after(self, kept: int) -> None:
        """Kills all nodes, after they have issued lock tokens that must not be issued again."""
        with suppress(FloError):  # The disks may be full.
            async with self._nodes.client(*self._nodes.ids, timeout_ms=2000) as client:
                await self._writers.take_locks(client)
        self._nodes.kill(*self._nodes.ids)
        await self._writers.stop()
        del self._writers.keys[kept:]

    async def _start_everything(self) -> None:
        self._writers.start(self._nodes.hosts(*self._nodes.ids))
        await self._nodes.start_all()

    def _shuffled(self) -> list[int]:
        return self._rng.sample(self._nodes.ids, len(self._nodes.ids))

    def _new_folder(self, name: str) -> Path:
        return Path(mkdtemp(prefix=f"{name}-", dir=self._nodes.directory))


async def _written(writers: Writers) -> None:
    enough = len(writers.keys) + 6
    with suppress(TimeoutError):
        async with asyncio.timeout(_ELECTION_S):
            while len(writers.keys) < enough:
                await asyncio.sleep(POLL_S)


async def _write_to_clone(clone: Deployment, running: list[int]) -> None:
    """Faster than the original's writers, so that the clone's logs get ahead. It may refuse."""

    async def write(key: str) -> None:
        while True:
            with suppress(FloError):
                async with clone.client(*running) as client:
                    while True:
                        await client.kv.put(key, b"")
                        await asyncio.sleep(0.02)
            await asyncio.sleep(0.2)

    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*map(write, CLONE_KEYS)), _CLONE_S)
