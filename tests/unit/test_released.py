"""A released version has its stored data and its compatibility list; an open level has neither."""

from cluster.levels import LEVELS
from flo import __version__
from tests.support.old_release import PINNED, ROOT

RELEASE, IS_OPEN, _ = __version__.partition(".dev")


def test_every_closed_level_has_stored_data_and_the_open_one_has_none():
    stored = {path.parent.name for path in ROOT.glob("tests/releases/*/three.export.xz")}
    closed = {each.release for each in LEVELS} - ({RELEASE} if IS_OPEN else set())
    assert stored == closed, "a new level needs a .dev version, which `make release` ends"


def test_the_version_has_a_compatibility_list_once_it_is_released():
    assert (RELEASE in PINNED) != bool(IS_OPEN), "only `make release` ends a .dev version"
    for kind in ("lists", "indexes"):
        written = {path.stem for path in ROOT.glob(f"tests/promises/{kind}/*.json")}
        assert written == {commit[:7] for commit in PINNED.values()}
