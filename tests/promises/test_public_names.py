"""Nothing that a release offered is gone or has changed: see DESIGN.md."""

import json
import re
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import cast

import pytest

from bench.harness.local_cluster import LocalCluster
from tests.docs.pages import pages
from tests.promises.compare import Listing, broken
from tests.promises.write import LISTS, listed
from tests.support.builds import IS_COMPILED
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
    offered = read(path)
    if IS_COMPILED:  # The codec is compiled, so `inspect` finds no signatures in it.
        names = offered["names"].items()
        offered["names"] = {name: each for name, each in names if not name.startswith("flo.wire.")}
    missed = list(broken(offered, present))
    assert not missed, "\n".join([f"since {path.stem}:", *missed, ADVICE])


def documented_names():
    """Yields the module and the name of whatever pages and examples import, or name in full."""
    for path in (*pages(), *ROOT.glob("examples/**/*.py")):
        text = path.read_text()
        found = re.findall(r"(?<![\w./])(?:flo|cluster)(?:\.\w+)+", text)
        for module, names in re.findall(r"from ((?:flo|cluster)\S*) import (\([^)]*|.*)", text):
            found += [f"{module}.{name}" for name in re.findall(r"\w+", names)]
        for dotted in set(found):
            module, *rest = dotted.split(".")
            while rest and is_module(f"{module}.{rest[0]}"):
                module += f".{rest.pop(0)}"
            if module.startswith("flo.agents."):  # They need the libraries: see tests/agents.
                continue
            # Names of loggers, spans and files look alike.
            if rest and hasattr(import_module(module), rest[0]):
                yield module, rest[0]


@cache
def is_module(name):
    folder, _, last = name.replace(".", "/").rpartition("/")
    # By listing, since some file systems ignore case.
    return any(each.stem == last for each in (ROOT / folder).glob("*"))


def test_every_documented_name_is_listed(present: Listing) -> None:
    names = {f"{module}.{name}" for module, name in documented_names()}
    assert {"flo.django.start_on_commit", "flo.django.tasks.FloBackend"} <= names
    assert not names - present["names"].keys(), "add them to public/names.py"


def test_every_module_with_exports_is_listed(present: Listing) -> None:
    internal = {"cluster.findings", "cluster.peers", "flo.wire.connection", "flo.wire.crc"}
    modules = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
        for package in ("flo", "cluster")
        for path in (ROOT / package).rglob("*.py")
        if "\n__all__" in path.read_text()
    }
    public = {each for each in modules - internal if "._" not in each}
    names = {f"{each}.{name}" for each in public for name in import_module(each).__all__}
    assert not names - present["names"].keys(), "add their modules to public/names.py"


def test_every_command_has_its_answer_listed(present: Listing) -> None:
    without_json = {"bench", "chaos", "completion", "node", "up"}
    commands = {each[4:] for each in present["commands"] if " -" not in each}
    groups = {each.rpartition(" ")[0] for each in commands}
    wanted = {each for each in commands - groups if each.split()[0] not in without_json}
    run = {name.partition(" (")[0] for name, entry in present["answers"].items() if entry["keys"]}
    assert not wanted - run, "run them in public/later_answers.py"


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
