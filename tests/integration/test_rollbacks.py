"""Clusters on copies of their directories: general rollbacks, clones and new addresses."""

import asyncio
import shutil
from contextlib import closing

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.control.key_file import load_keys, store_keys
from cluster.partition.status import ReplicaStatus
from cluster.repair import rollback_files
from cluster.repair.rollback import RollbackRecovery
from cluster.storage.log_marks import MARKS_FILE
from flo import FloClient, FloError
from tests.backup.restore_kit import flo
from tests.integration.kit import eventually
from tests.integration.nodes_here import (
    PARTITIONS,
    NodesHere,
    all_level,
    check_written,
    nodes_here,
    plan_reached,
    write,
)
from tests.support.waiting import until


async def snapshot(nodes, *copied):
    """Copies these nodes at one moment, and lets the cluster go beyond it."""
    await nodes.stop(*copied)
    for node in copied:
        shutil.copytree(nodes.data_dir(node), copy_of(nodes, node))
    await nodes.start(*copied)
    await write(nodes, 6, tag=f"after{copied[0]}")
    await all_level(nodes)
    own = [nodes.running[node]._marks._own for node in copied]
    peers = [core._data.marks.peers for node, core in nodes.running.items() if node not in copied]
    await until(lambda: all(it[each.incarnation].last > each.first for it in peers for each in own))


def copy_of(nodes, node):
    return nodes.data_dir(node).with_name(f"copy-{node}")


def place_copies(nodes, target, *copied):
    for node in copied:
        shutil.rmtree(target.data_dir(node), ignore_errors=True)
        shutil.copytree(copy_of(nodes, node), target.data_dir(node))


async def version_of_put(nodes):
    async with FloClient(nodes.endpoints, timeout_ms=30_000) as client:
        return (await client.kv.put("probe", "x")).version


async def recovered(nodes):
    await until(lambda: any(nodes.data_dir(1).parent.glob("node-*/rolled-back.txt")))
    await plan_reached(nodes)
    await all_level(nodes)


async def doctor_says(nodes, words):
    async def says():
        ran = await asyncio.to_thread(flo, "doctor", "--host", nodes.endpoints)
        return words in " ".join(ran.stdout.split())

    await eventually(f"doctor says: {words}", says)


@pytest.fixture
def short_wait(monkeypatch):
    monkeypatch.setattr("cluster.membership.mark_gossip.COPY_WAIT_S", 0.2)


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize(("count", "moves"), [(3, False), (3, True), (5, False)])
async def test_all_nodes_return_from_copies_of_different_moments(tmp_path, count, moves):
    async with (
        nodes_here(tmp_path, founders=count) as nodes,
        NodesHere(tmp_path / "moved", count) as moved,
    ):
        await write(nodes, 6)
        await plan_reached(nodes)
        for node in nodes.founders:
            await snapshot(nodes, node)
        lost_version = await version_of_put(nodes)
        await nodes.stop_all()
        target = moved if moves else nodes
        place_copies(nodes, target, *nodes.founders)
        await target.start(*nodes.founders)
        await recovered(target)
        await check_written(target, 6)
        await check_written(target, 6, tag="after2")
        assert await version_of_put(target) > lost_version
        assert not [*tmp_path.rglob("damaged-*"), *tmp_path.rglob("diverged-*")]
        await target.stop(count)
        await write(target, 6)


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
async def test_nothing_is_served_without_all_voters_and_a_restore_reads_their_data(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await snapshot(nodes, 1)
        await nodes.stop_all()
        place_copies(nodes, nodes, 1)
        await nodes.start(1, 2)
        await doctor_says(nodes, "start node 3: the partition continues once all its voters")
        shutil.rmtree(nodes.data_dir(3))
        await nodes.start(3)
        await doctor_says(nodes, "stop all nodes and")
        async with FloClient(nodes.endpoints) as client:
            with pytest.raises(FloError):
                await client.kv.get("key-0", timeout_ms=3000)
    new = tmp_path / "new/node-1"
    ran = await asyncio.to_thread(flo, "restore", nodes.data_dir(1), "--data-dir", new)
    assert ran.exit_code == 0, ran.stderr
    async with nodes_here(new.parent, founders=1) as nodes:
        await check_written(nodes, 6)


@pytest.mark.usefixtures("short_wait")
async def test_the_writes_of_a_second_history_are_kept_aside(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await snapshot(nodes, 1, 2)
        await second_history(nodes)
        await check_written(nodes, 6)
        await check_written(nodes, 6, tag="second")
        await doctor_says(nodes, "node-3/diverged-1")
    new, aside = tmp_path / "new/node-1", list(nodes.data_dir(3).glob("diverged-*"))
    ran = await asyncio.to_thread(flo, "restore", "--salvage", *aside, "--data-dir", new)
    assert new.exists(), ran.stderr
    async with nodes_here(new.parent, founders=1) as nodes:
        await check_written(nodes, 6, tag="after1")


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
async def test_keys_and_members_of_a_lost_history_do_not_outrank_the_cluster(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        for name in ("kept", "revoked"):
            await order(nodes, "key", "create", name, "--allow", "admin", "--keep-open")
        await snapshot(nodes, 1, 2)
        await order(nodes, "key", "remove", "revoked")
        await order(nodes, "cluster", "drain", "2", "--wait")
        await second_history(nodes)
        for core in nodes.running.values():
            await until(lambda core=core: core._parts.access.gate.table.version == 4)
            assert [each.name for each in core._parts.access.gate.table.keys] == ["kept"]
            assert not core._parts._topology.draining
        await check_written(nodes, 6, tag="second")


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
async def test_a_key_stays_revoked_although_the_second_history_has_more_changes(tmp_path):
    def names(node):
        return [each.name for each in load_keys(nodes.data_dir(node)).keys]

    async with nodes_here(tmp_path) as nodes:
        await order(nodes, "key", "create", "revoked", "--allow", "admin", "--keep-open")
        await snapshot(nodes, 1, 2)
        await order(nodes, "key", "remove", "revoked")
        await second_history(nodes, "a", "b")
        await until(lambda: "b" in names(3))
        assert names(3) == ["a", "b"]
        await until(lambda: names(1) == names(2) == ["a", "b"])
    table = load_keys(copy_of(nodes, 1))
    store_keys(nodes.data_dir(1), table._replace(version=100))
    sources = nodes.data_dir(1), nodes.data_dir(3)
    ran = await asyncio.to_thread(flo, "restore", *sources, "--data-dir", tmp_path / "new")
    assert "are not restored: revoked." in ran.stderr
    assert not load_keys(tmp_path / "new").keys


async def return_to_a_copy(nodes, witness):
    """Stops all nodes once `witness` knows node 1's last write, and puts that node's copy back."""
    first, marks = nodes.running[1], nodes.running[witness]._data.marks
    batch = first._data.marks.batch
    await until(lambda: marks.peers[first._marks._own.incarnation].last >= batch)
    await stop_without_hand_over(nodes)
    place_copies(nodes, nodes, 1)


async def all_led(nodes):
    await until(lambda: all(each.group.leader for each in nodes.running[1]._parts.groups.values()))


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
async def test_a_bypassed_node_keeps_the_replicas_that_lack_nothing(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await nodes.stop(2)
        await write(nodes, 6)
        await all_led(nodes)
        await all_level(nodes)
        shutil.copytree(nodes.data_dir(1), copy_of(nodes, 1))
        await write(nodes, 1, tag="first")
        await return_to_a_copy(nodes, 3)
        await nodes.start(1, 2)
        await all_led(nodes)
        await nodes.start(3)
        await recovered(nodes)
        await doctor_says(nodes, "node-3/diverged-1")
        aside = list(nodes.data_dir(3).glob("diverged-*/state/*"))
        assert 0 < len(aside) < len(nodes.running[3]._parts.groups)


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
@pytest.mark.parametrize("writes", [6, 1000])
@pytest.mark.parametrize(
    ("elections", "delay_s", "restarts"),
    [
        *[(elections, 0, "") for elections in (0, 1, 5)],
        (0, 6, ""),
        *[(elections, 0, when) for elections in (0, 1) for when in ("before", "together")],
    ],
)
async def test_an_old_copy_and_a_lagging_node_drop_no_write_silently(
    tmp_path, monkeypatch, elections, delay_s, restarts, writes
):
    def answer_late(self, numbers, answer, serve=RollbackRecovery._answer):
        loop = asyncio.get_running_loop()
        serve(self, numbers, lambda rows: loop.call_later(delay_s, answer, rows))

    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await all_level(nodes)
        await nodes.stop(2)
        await write(nodes, 6)
        await all_level(nodes)
        shutil.copytree(nodes.data_dir(1), copy_of(nodes, 1))
        for _ in range(elections):
            await stop_without_hand_over(nodes)
            await nodes.start(1, 3)
            await write(nodes, 6)
        await write(nodes, 6, tag="first")
        await return_to_a_copy(nodes, 3)
        await nodes.start(1, 2)
        await write(nodes, writes, tag="second")
        if restarts:
            for _ in range(60):  # More batches than the lost history has.
                await version_of_put(nodes)
            await stop_without_hand_over(nodes)
        if restarts == "before":
            await nodes.start(1, 2)
            await all_led(nodes)
        with monkeypatch.context() as patch:
            patch.setattr(RollbackRecovery, "_answer", answer_late)
            await nodes.start(*[node for node in (3, 2, 1) if node not in nodes.running])
        await recovered(nodes)
        await doctor_says(nodes, "/diverged-1")
        found = await keys_of(nodes)
    for node in (2, 3):
        states = [each.name for each in nodes.data_dir(node).glob("diverged-*/state/*")]
        assert len(states) == len(set(states)), "a partition was set aside twice"
    if elections != 1:  # Then either side may have the higher term.
        assert {f"{'first' if elections else 'second'}-{at}" for at in range(6)} <= found
    for node in (2, 3):
        if aside := list(nodes.data_dir(node).glob("diverged-*")):
            new = tmp_path / f"saved-{node}/node-1"
            await asyncio.to_thread(flo, "restore", "--salvage", *aside, "--data-dir", new)
            async with nodes_here(new.parent, founders=1) as saved:
                found |= await keys_of(saved)
    assert {f"{tag}-{at}" for tag in ("first", "second") for at in range(6)} <= found


async def absent_node_of_a_longer_history(nodes):
    """Nodes 1 and 2 lack the writes "first" of the stopped node 3. They have compacted their logs
    beyond them, have restarted since, and nobody can tell that node 1 runs on an old copy."""
    await write(nodes, 6)
    await plan_reached(nodes)
    await all_level(nodes)
    await nodes.stop(2)
    shutil.copytree(nodes.data_dir(1), copy_of(nodes, 1))
    await write(nodes, 6, tag="first")
    await all_level(nodes)
    await stop_without_hand_over(nodes)
    (nodes.data_dir(3) / MARKS_FILE).unlink()
    place_copies(nodes, nodes, 1)
    await nodes.start(1, 2)
    await write(nodes, 1000, tag="second")
    await until(
        lambda: all(it.group.base_index > 20 for it in nodes.running[1].partitions.values())
    )
    await stop_without_hand_over(nodes)
    await nodes.start(1, 2)
    await all_led(nodes)


@pytest.mark.usefixtures("short_wait")
@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("is_damaged", [False, True])
async def test_the_histories_alone_save_the_writes_of_an_absent_node(tmp_path, is_damaged):
    async with nodes_here(tmp_path) as nodes:
        await absent_node_of_a_longer_history(nodes)
        await nodes.start(3)
        for partition in nodes.running[3].partitions.values() if is_damaged else ():
            partition.transition(ReplicaStatus.AWAITING_COPY)
        await until(lambda: len([*nodes.data_dir(3).glob("diverged-[0-9]/state/000?")]) == 2)
        await plan_reached(nodes)
        await all_level(nodes)
        assert "first-0" not in await keys_of(nodes)
    new, aside = tmp_path / "new/node-1", nodes.data_dir(3).glob("diverged-*")
    await asyncio.to_thread(flo, "restore", "--salvage", *aside, "--data-dir", new)
    async with nodes_here(new.parent, founders=1) as saved:
        await check_written(saved, 6, tag="first")
        histories = [each.group.history for each in saved.running[1].partitions.values()]
        assert list(map(len, histories)) == [1, 1], "the terms of a restored cluster begin anew"


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
async def test_a_key_stays_revoked_although_both_histories_have_one_term_and_version(tmp_path):
    def names(node):
        return [each.name for each in load_keys(nodes.data_dir(node)).keys]

    async with nodes_here(tmp_path) as nodes:
        await order(nodes, "key", "create", "revoked", "--allow", "admin", "--keep-open")
        await plan_reached(nodes)
        await all_level(nodes)
        await nodes.stop(2)
        await write(nodes, 6)
        await stop_without_hand_over(nodes)
        shutil.copytree(nodes.data_dir(1), copy_of(nodes, 1))
        await nodes.start(1, 3)
        await order(nodes, "key", "remove", "revoked")
        await return_to_a_copy(nodes, 3)
        await nodes.start(1, 2)
        await order(nodes, "key", "create", "later", "--allow", "admin", "--keep-open")
        await until(lambda: names(2) == ["later", "revoked"])
        await nodes.stop(1)
        await nodes.start(3)
        gate = nodes.running[2]._parts.access.gate
        await until(lambda: [each.name for each in gate.table.keys] == ["later"])
        await nodes.start(1)
        await until(lambda: names(1) == names(2) == names(3) == ["later"])


async def keys_of(nodes):
    async with FloClient(nodes.endpoints) as client:
        return {key async for key in client.kv.keys("")}


async def stop_without_hand_over(nodes):
    await asyncio.gather(*[nodes.running.pop(node).stop() for node in list(nodes.running)])


@pytest.mark.nightly
async def test_the_newest_copy_gets_its_damaged_state_from_an_older_one(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 1000)
        for node in (1, 2):
            await snapshot(nodes, node)
        await nodes.stop_all()
        place_copies(nodes, nodes, 1, 2)
        shutil.rmtree(nodes.data_dir(3) / "state/0000")
        await nodes.start(1, 2, 3)
        await recovered(nodes)
        await check_written(nodes, 6, tag="after2")


@pytest.mark.nightly
async def test_two_nodes_move_while_the_third_is_down(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await nodes.stop(3)
        for first in (4, 6):
            await nodes.stop_all()
            members = f"1={nodes.peers[first]},2={nodes.peers[first + 1]},3={nodes.peers[3]}"
            for node in (1, 2):
                await nodes.start(node, members=members, peer_listen=nodes.peers[first + node - 1])
            await write(nodes, 6)
        await nodes.start(3, members=members)
        await until(lambda: len(nodes.running[3]._marks._admitted) == 2)
        await all_level(nodes)


@pytest.mark.nightly
async def test_a_crash_while_replicas_are_set_aside_loses_nothing(tmp_path, monkeypatch):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await all_level(nodes)
    config, folder, images = nodes.config(3), nodes.data_dir(3), []

    def keep_image(_path):
        images.append(shutil.copytree(folder, tmp_path / f"image-{len(images)}"))

    rollback_files.plan_divergence(folder, range(PARTITIONS))
    with monkeypatch.context() as patch:
        patch.setattr(rollback_files, "sync_path", keep_image)
        OpenNodeStorage(config).close()
    assert len(images) > 10
    for image in images:
        shutil.rmtree(folder)
        image.rename(folder)
        with closing(OpenNodeStorage(config)) as data:
            assert not any(data.wal.group(number).last_index for number in range(PARTITIONS))
        (aside,) = folder.glob("diverged*")
        await asyncio.to_thread(flo, "restore", "--salvage", aside, "--data-dir", image / "node-1")
        async with nodes_here(image, founders=1) as restored:
            await check_written(restored, 6)


async def order(nodes, *words):
    ran = await asyncio.to_thread(flo, *words, "--host", nodes.endpoints)
    assert ran.exit_code == 0, ran.stderr


async def second_history(nodes, *new_keys):
    """Nodes 1 and 2 continue from their copies, in higher terms, before node 3 returns."""
    terms = {at: each.group.term for at, each in nodes.running[3]._parts.groups.items()}
    await nodes.stop_all()
    place_copies(nodes, nodes, 1, 2)
    for node in (1, 2):
        with_terms_above(nodes.config(node), terms)
    await nodes.start(1, 2)
    await write(nodes, 6, tag="second")
    await until(lambda: all(each.group.leader for each in nodes.running[1]._parts.groups.values()))
    for name in new_keys:
        await order(nodes, "key", "create", name, "--allow", "admin", "--keep-open")
    await nodes.start(3)
    await recovered(nodes)


def with_terms_above(config, terms):
    data = OpenNodeStorage(config)
    for number, term in terms.items():
        log = data.wal.group(number)
        log.set_hard_state(log.hard_state._replace(term=term + 10, voted_for=0))
    data.wal.sync_now()
    data.close()


async def production_and_copies(nodes, clone):
    """A change of members has stored the addresses."""
    for option in ("--wait", "--undo"):
        await order(nodes, "cluster", "drain", "2", option)
    await plan_reached(nodes)
    await snapshot(nodes, 2, 3)
    place_copies(nodes, clone, 2, 3)
    await clone.start(2, 3)
    await write(clone, 100, tag="clone")


@pytest.mark.nightly
@pytest.mark.usefixtures("short_wait")
async def test_a_clone_with_its_own_list_never_dials_the_original(tmp_path):
    async with nodes_here(tmp_path) as nodes, NodesHere(tmp_path / "clone") as clone:
        await production_and_copies(nodes, clone)
        await clone.stop(2, 3)
        await clone.start(2, 3)
        for core in clone.running.values():
            await until(lambda core=core: core._network._failed_dials[1] > 2)
        assert not nodes.running[1]._handler.duplicates._refused
        assert not clone.failures


@pytest.mark.usefixtures("short_wait")
async def test_a_clone_that_reaches_the_original_is_refused(tmp_path):
    async with nodes_here(tmp_path) as nodes, NodesHere(tmp_path / "clone") as clone:
        await production_and_copies(nodes, clone)
        incarnations = [core._data.directory.incarnation for core in nodes.running.values()]
        await clone.stop(3)
        await nodes.stop(3)
        await clone.start(3, members=clone.members.replace(clone.peers[1], nodes.peers[1]))
        first = nodes.running[1]
        await until(lambda: first._handler.duplicates._barred and 3 not in first._handler.linked)
        assert first._parts._topology.client_addresses[3] == nodes.endpoint(3)
        await nodes.start(3)
        await write(nodes, 6)
        await all_level(nodes)
        await check_written(nodes, 6, tag="after2")
        assert incarnations == [each._data.directory.incarnation for each in nodes.running.values()]


@pytest.mark.nightly
async def test_an_outdated_copy_at_another_address_names_its_way_out(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await snapshot(nodes, 3)
        await nodes.stop(3)
        place_copies(nodes, nodes, 3)
        members = nodes.members.replace(nodes.peers[3], nodes.peers[4])
        nodes.settings[3].update(members=members, peer_listen=nodes.peers[4])
        await nodes.start(3)
        await until(lambda: nodes.failures)
        assert "start the node on an empty directory" in str(nodes.failures.pop())
        await nodes.lose_disk(3)
        await nodes.start(3)
        await until(lambda: not nodes.running[3]._data.directory.is_founder)
        await plan_reached(nodes)


async def test_all_addresses_change_and_join_names_the_new_ones(tmp_path, caplog):
    async with nodes_here(tmp_path, 1, 2, 3, founders=1) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await nodes.stop_all()
        caplog.clear()
        join = [nodes.peers[node] for node in (4, 5, 6)]
        for node, address in enumerate(join, 1):
            await nodes.start(node, members=(), peer_listen=address, join=join)
        topology = nodes.running[1]._parts._topology
        await until(lambda: [each.address for each in topology.document.nodes.values()] == join)
        await check_written(nodes, 6)
        assert "refuses this node" not in caplog.text
