"""Which build of the server the tests run: its sources, or modules that mypyc has compiled.

Compiled code calls the methods of its own classes directly, so no test can replace one.
"""

import pytest

from cluster.assembly.status import build
from tests.support.tiers import INTERPRETED_REASON

IS_COMPILED = build() == "compiled"


def interpreted_only(why: str) -> pytest.MarkDecorator:
    """Marks a test that cannot work with compiled modules."""
    return pytest.mark.skipif(IS_COMPILED, reason=INTERPRETED_REASON + why)
