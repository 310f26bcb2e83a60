"""Programs that use actions see the same with the official SDK and with our package."""

import pytest

from tests.compat.kit import PACKAGES, BySeen, Package, Runs

EXPECTED: dict[str, object] = {
    "a_task_is_taken_and_reported": {
        "unlabelled": None,
        "task": [True, "a", "in", 1],
        "stale": ["ConflictError", "STALE_REPORT", "NO"],
        "ended": ["COMPLETED", True, "w"],
        "listed": ["ACTIVE", 4, "box"],
        "unknown": [["NotFoundError", "NOT_FOUND", "NO"]] * 3,
    },
    "handlers_end_their_runs": [
        ["COMPLETED", 1, [1], None],
        ["COMPLETED", 2, {"n": 2}, None],
        ["FAILED", 2, None, "KeyError"],
        ["FAILED", 1, None, "never"],
    ],
}
NAMES = "names_of_actions"


@pytest.fixture(scope="session")
def seen(runs: Runs) -> BySeen:
    return runs.of("compat-actions", [*EXPECTED, NAMES], needs=["msgpack"])


@pytest.mark.parametrize("scenario", EXPECTED)
@pytest.mark.parametrize("package", PACKAGES)
def test_scenario(package: Package, scenario: str, seen: BySeen) -> None:
    assert seen[package][scenario] == EXPECTED[scenario]


def test_our_signatures_begin_as_the_official_ones(seen: BySeen) -> None:
    official, ours = seen["official"][NAMES], seen["ours"][NAMES]
    assert isinstance(official, dict)
    assert isinstance(ours, dict)
    assert "WorkerOperations.await_task" in official
    assert {name: ours[name][: len(parts)] for name, parts in official.items()} == official
