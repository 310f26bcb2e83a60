"""Each kept cluster, as a copy."""

from pathlib import Path

import pytest

from tests.releases.kept import KEPT, Kept
from tests.support.old_release import release_id


def _id(source: Path) -> str:
    return f"{release_id(source.parent.name, KEPT[-1].parent.name)}-{source.name}"


def _is_sampled(source: Path) -> bool:
    """All clusters of the newest release; of the others one each, of every kind in turn."""
    releases = list(dict.fromkeys(each.parent for each in KEPT))
    kinds = [each for each in KEPT if each.parent == source.parent]
    number = releases.index(source.parent)
    return number == len(releases) - 1 or source == kinds[number % len(kinds)]


def _marks(source: Path):
    """The quick tier has the oldest and the newest format."""
    if not _is_sampled(source):
        return pytest.mark.long
    return () if source in (KEPT[0], KEPT[-1]) else pytest.mark.extended


sampled = pytest.mark.parametrize(
    "kept",
    [pytest.param(each, marks=_marks(each)) for each in KEPT],
    ids=_id,
    indirect=True,
)
"""For tests that start nodes: they get the other clusters only with `--long`."""


def _marks_of_ends(source: Path):
    if not _is_sampled(source):
        return pytest.mark.long
    is_end = source == KEPT[0] or source.parent == KEPT[-1].parent
    return pytest.mark.extended if is_end else pytest.mark.nightly


sampled_ends = pytest.mark.parametrize(
    "kept",
    [pytest.param(each, marks=_marks_of_ends(each)) for each in KEPT],
    ids=_id,
    indirect=True,
)
"""As `sampled`, but CI has only the oldest cluster and those of the newest release."""


sampled_in_ci = pytest.mark.parametrize(
    "kept",
    [pytest.param(each, marks=() if _is_sampled(each) else pytest.mark.nightly) for each in KEPT],
    ids=_id,
    indirect=True,
)
"""For tests that start no node: the other clusters are nightly."""


@pytest.fixture(params=KEPT, ids=_id)
def kept(request: pytest.FixtureRequest, tmp_path) -> Kept:
    return Kept(request.param, tmp_path)
