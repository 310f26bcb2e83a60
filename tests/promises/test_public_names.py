"""Nothing that a release offered is gone or has changed: see DESIGN.md."""

import json
from importlib import import_module
from pathlib import Path
from typing import cast

import pytest

from bench.harness.local_cluster import LocalCluster
from tests.promises.compare import Listing, broken
from tests.promises.write import LISTS, listed
from tests.support.old_release import ROOT

ADVICE = (
    "Programs use these. Keep the old form working beside the new one: tests/promises/DESIGN.md"
)


def read(path: Path) -> Listing:
    return cast("Listing", json.loads(path.read_text()))


@pytest.fixture(scope="module")
def present(cluster: LocalCluster) -> Listing:
    return listed(ROOT, cluster.endpoints)


@pytest.mark.parametrize("path", sorted(LISTS.glob("*.json")), ids=lambda path: path.stem)
def test_what_a_release_offered_is_there(path: Path, present: Listing) -> None:
    missed = list(broken(read(path), present))
    assert not missed, "\n".join([f"since {path.stem}:", *missed, ADVICE])


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("flo.queue", "DlqListOptions DlqRequeueOptions QueueConfigureOptions QueueInfo"),
        ("flo.queue", "QueueListOptions QueueListResult EnqueueOptions DequeueOptions Message"),
        ("flo.worker", "StreamContext StreamID StreamRecord StreamWorker StreamWorkerOptions"),
    ],
)
def test_types_are_also_in_the_modules_where_editors_have_found_them(
    module: str, names: str
) -> None:
    assert set(names.split()) <= vars(import_module(module)).keys()
