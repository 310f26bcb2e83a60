"""One test of many cases fails for any of them, and tells for which."""

import pytest

from tests.support.cases import for_each


def test_every_case_is_tried():
    tried = []
    for_each([1, 2, 3])(tried.append)()
    assert tried == [1, 2, 3]


def test_a_failure_names_its_case():
    @for_each(["one", "two"])
    def check(case):
        assert case == "one"

    with pytest.raises(AssertionError) as failure:
        check()
    assert failure.value.__notes__ == ["case: 'two'"]


def test_a_missing_exception_names_its_case():
    @for_each(["12", "x"], name=str.upper)
    def check(case):
        with pytest.raises(ValueError, match="invalid"):
            int(case)

    with pytest.raises(pytest.fail.Exception) as failure:
        check()
    assert failure.value.__notes__ == ["case: 12"]


def test_no_case_is_a_failure():
    with pytest.raises(AssertionError):
        for_each([])
