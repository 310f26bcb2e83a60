"""The next release as tests have it: the present source with one more level, and what follows.

From that level on, a change of a counter leaves another row in the state. Replicas would so differ
if one of them applied an entry by the rules of the other release.
"""

import shutil

from cluster.levels import NEWEST
from tests.support.old_release import ROOT, OldRelease

RELEASE = "9.9"
LEVEL = NEWEST + 1

_LEVELS = f"""
LEVELS = (*LEVELS, Level({LEVEL}, "{RELEASE}", "Made for a test."))
NEWEST = LEVELS[-1].number
"""
_TABLE = f"""
from cluster.primitives.kv.layouts import INCR
from cluster.state.checksum import seal
from cluster.state.store import Table

_incr = RULES.handlers[INCR]


def _incr_and_note(context, command):
    if context.level >= {LEVEL}:
        key = b"last counter"
        context.txn.put(Table.META, key, seal(key, command[5][:100]))
    return _incr(context, command)


RULES.handlers[INCR] = _incr_and_note
"""


def build_neighbour(source):
    """Makes the next release in a directory."""
    for package in ("flo", "cluster"):
        ignored = shutil.ignore_patterns("__pycache__", "*.so")
        shutil.copytree(ROOT / package, source / package, ignore=ignored)
    for module, change in (("levels", _LEVELS), ("primitives/table", _TABLE)):
        with (source / "cluster" / f"{module}.py").open("a") as file:
            file.write(change)
    return OldRelease(source)
