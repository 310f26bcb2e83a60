"""The pytest options `--tier` and `--shard`, and the order of the selected tests.

Files outside the selection are not imported.
"""

import os
from collections import Counter
from contextlib import suppress
from importlib import import_module

import pytest

from tests.support import tiers
from tests.support.file_tables import TESTS, has_file
from tests.support.guarantees import is_in_table
from tests.support.shards import SHARDS, shard_of

_CPU_BOUND = {"property": "**", "simulation": "**", "unit": "**"}
_CASES = pytest.StashKey[Counter]()
_CASE = pytest.StashKey[int]()


def pytest_addoption(parser):
    parser.addoption("--tier", choices=(*tiers.TIERS, "compiled"), help="run only one tier")
    parser.addoption("--shard", choices=SHARDS, help="run only one shard")


@pytest.hookimpl(tryfirst=True)
def pytest_collection(session):
    """Each worker first imports its share of a tier, and then finds the bytecode of the rest. In a
    fresh clone, all workers would otherwise rewrite the assertions of all files."""
    config = session.config
    worker = getattr(config, "workerinput", None)
    if worker and config.getoption("--tier") and not config.getoption("file_or_dir"):
        files = [
            each for each in TESTS.rglob("test_*.py") if not pytest_ignore_collect(each, config)
        ]
        for path in sorted(files)[int(worker["workerid"][2:]) :: worker["workercount"]]:
            with suppress(Exception, pytest.skip.Exception):  # The collection reports it.
                import_module(".".join(path.relative_to(TESTS.parent).with_suffix("").parts))


def pytest_ignore_collect(collection_path, config):
    if not collection_path.match("test_*.py") or not collection_path.is_relative_to(TESTS):
        return None
    tier, shard = config.getoption("--tier"), config.getoption("--shard")
    if tier and not tiers.may_have(collection_path, tier):
        return True
    return True if shard and shard_of(collection_path) != shard else None


def pytest_itemcollected(item):
    """Numbers the cases of each test before any plugin shuffles them."""
    cases, test = item.config.stash.setdefault(_CASES, Counter()), item.nodeid.partition("[")[0]
    item.stash[_CASE] = cases[test]
    cases[test] += 1


def pytest_collection_modifyitems(config, items):
    if tier := config.getoption("--tier"):
        selected, others = [], []
        for item in items:
            (selected if tiers.is_in(item, item.stash[_CASE], tier) else others).append(item)
        config.hook.pytest_deselected(items=others)
        items[:] = interleaved(selected)
    items.sort(key=lambda item: item.get_closest_marker("early") is None)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    """In CI, the test of a guarantee may be neither skipped nor expected to fail."""
    report = yield
    tier = item.config.getoption("--tier")
    if report.skipped and tier and os.environ.get("CI") and is_in_table(item):
        reason = str(report.longrepr)
        if tiers.INTERPRETED_REASON not in reason:
            vars(report).pop("wasxfail", None)
            report.outcome = "failed"
            report.longrepr = f"guarantees.toml names this test, so it must pass: {reason}"
    return report


def interleaved(items):
    """Spreads the CPU-bound files among the others, which often wait for disks and elections. The
    last tenth of them ends the run, since they are short."""
    files = dict.fromkeys(item.path for item in items)
    bound = [path for path in files if has_file(_CPU_BOUND, path)]
    others = [path for path in files if not has_file(_CPU_BOUND, path)]
    places = {path: number / len(bound) for number, path in enumerate(bound)}
    places |= {path: 0.9 * number / len(others) for number, path in enumerate(others)}
    return sorted(items, key=lambda item: places[item.path])
