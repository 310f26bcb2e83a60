"""Nothing that a release offered is gone or has changed: see DESIGN.md."""

import json
import re
from importlib import import_module
from pathlib import Path
from typing import cast

import pytest

from bench.local_cluster import LocalCluster
from tests.promises.compare import Listing, broken
from tests.promises.write import LISTS, listed
from tests.support.old_release import COMMIT, ROOT, OldRelease

ADVICE = (
    "Programs use these. Keep the old form working beside the new one: tests/promises/DESIGN.md"
)
FIRST = LISTS / f"{COMMIT[:7]}.json"


def read(path: Path) -> Listing:
    return cast("Listing", json.loads(path.read_text()))


@pytest.fixture(scope="module")
def present(cluster: LocalCluster) -> Listing:
    return listed(ROOT, cluster.endpoints)


@pytest.mark.parametrize("path", sorted(LISTS.glob("*.json")), ids=lambda path: path.stem)
def test_what_a_release_offered_is_there(path: Path, present: Listing) -> None:
    missed = list(broken(read(path), present))
    assert not missed, "\n".join([f"since {path.stem}:", *missed, ADVICE])


def test_the_list_has_every_object_that_the_pages_show(old_release: OldRelease) -> None:
    """Rows such as | `kv touch`, `kv persist` | `{"key", "ttl_ms"}`, null for none |."""
    answers = read(FIRST)["answers"]
    text = (old_release.source / "docs" / "cli.md").read_text()
    rows = re.findall(r"^\| (`(?:kv|queue|stream) .*?) \| `(\{.*\})`", text, re.MULTILINE)
    assert len(rows) > 30
    for commands, shown in rows:
        first, *others = re.findall(r"`([a-z ]+)[^`]*`", commands)
        group = first.rpartition(" ")[0]
        for each in (first, *others):
            # In "`queue ack`, `nack`" the first word stands for both.
            command = f"{group} {each}" if f"{group} {each}" in answers else each
            keys = " ".join(_keys(answers, command))
            for key in re.findall(r'"(\w+)"', shown):
                assert re.search(rf"\b{key}\b", keys), f"{command}: {key}"


def test_the_list_has_the_status_document(old_release: OldRelease) -> None:
    text = (old_release.source / "docs" / "cluster-status.md").read_text()
    keys = " ".join(_keys(read(FIRST)["answers"], "cluster_status of a client"))
    for row in re.findall(r"^\| (`.*?) \|", text, re.MULTILINE):
        for key in re.findall(r"`(\w+)", row):
            assert re.search(rf"\b{key}\b", keys) or key == "digest", key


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


def _keys(answers: dict[str, dict[str, object]], command: str) -> list[str]:
    """What the command printed, in all its runs."""
    runs = [name for name in answers if name.partition(" (")[0] == command.strip()]
    return [key for name in runs for key in cast("dict[str, str]", answers[name]["keys"])]
