from tests.ironflow.reasons import REASONS
from tests.ironflow.rows import AREAS, marked


def test_each_row_has_a_test_or_a_reason():
    rows = {row for each in AREAS.values() for row in each}
    assert rows == set(range(1, 297))
    assert sorted(rows - marked().keys() - REASONS.keys()) == []
    assert REASONS.keys() <= rows
