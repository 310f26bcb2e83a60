"""What a data directory records of its bootstrap, and the level that follows from it."""

import errno
from contextlib import ExitStack, closing
from itertools import count

import pytest

from cluster.control.admission import admit, own_identity
from cluster.control.data_directory import DataDirectory
from cluster.levels import FIRST, NEWEST
from cluster.storage.sealed_files import DataDirectoryError
from tests.unit.bootstrap_kit import THREE


@pytest.fixture
def start(tmp_path):
    """Opens a node's directory, as after a restart if it is open."""
    opened = {}

    def start(node, folder="", fsync=lambda _: None):
        if node in opened:
            opened[node].close()
        directory = DataDirectory(tmp_path / folder / str(node), node, THREE, fsync=fsync)
        opened[node] = stack.enter_context(closing(directory))
        return directory

    with ExitStack() as stack:
        yield start


def meet(directory, peer, level=NEWEST):
    refused = admit(directory, own_identity(peer, "", level))
    if refused is not None:
        raise DataDirectoryError(refused.message)
    directory.record_met(peer.node_id)


def bootstrap(directory, *peers, level=NEWEST):
    directory.record_bootstrap(level)
    for peer in peers:
        meet(directory, peer, level)


def test_it_counts_once_all_nodes_have_accepted_the_directory(start):
    bootstrap(start(1), start(2))
    assert admit(start(1), own_identity(start(3), "")) is None
    assert start(1).bootstrap_level() == FIRST
    meet(start(1), start(3))
    assert start(1).bootstrap_level() == NEWEST
    assert start(1).level == FIRST


def test_a_directory_that_has_met_a_node_without_the_record_never_gets_it(start):
    meet(start(1), start(2))
    bootstrap(start(1), start(2), start(3))
    assert start(1).bootstrap_level() == 0


def test_a_directory_that_replaces_a_lost_one_has_none(start):
    bootstrap(start(1), start(2))
    start(1).succeed()
    bootstrap(start(1))
    assert start(1).bootstrap_level() == 0


def test_an_upgrade_does_not_raise_it(start):
    bootstrap(start(1), start(2), start(3), level=NEWEST - 1)
    bootstrap(start(1), start(2), start(3))
    assert start(1).bootstrap_level() == NEWEST - 1


def test_the_downgrade_of_a_peer_lowers_it_for_good(start):
    bootstrap(start(1), start(2), start(3))
    meet(start(1), start(3), NEWEST - 1)
    meet(start(1), start(3))
    assert start(1).bootstrap_level() == NEWEST - 1


def test_its_own_downgrade_lowers_it(start):
    bootstrap(start(1), start(2), start(3), level=NEWEST + 1)
    assert start(1).bootstrap_level() == NEWEST


def test_the_next_start_completes_it_after_a_failure_at_any_sync(start):
    peers = start(2), start(3)
    for failing in count():
        syncs = count()

        def fsync(_, failing=failing, syncs=syncs):
            if next(syncs) >= failing:
                raise OSError(errno.EIO, "the disk has failed")

        try:
            bootstrap(start(1, f"run-{failing}", fsync), *peers)
        except DataDirectoryError:
            bootstrap(start(1, f"run-{failing}"), *peers)
            assert start(1, f"run-{failing}").bootstrap_level() == NEWEST
        else:
            break
    assert failing > 10
