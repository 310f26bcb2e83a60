"""Many small cases in one test, and how many Hypothesis tries."""

from collections.abc import Callable, Iterable
from functools import update_wrapper
from typing import TypeVar

from hypothesis import settings

Case = TypeVar("Case")
_DEFAULT_EXAMPLES = 100


def examples(count: int) -> int:
    """For a test that wants another number than the default: `count` with `--long`, else fewer."""
    return max(1, count * settings.default.max_examples // _DEFAULT_EXAMPLES)


def for_each(
    cases: Iterable[Case], *, name: Callable[[Case], str] = repr
) -> Callable[[Callable[[Case], None]], Callable[[], None]]:
    """Runs the test with every case; a failure ends with the name of its case.

    For cases that take less time than `parametrize` takes for them: every worker of pytest collects
    each, and reports each.
    """

    tried = tuple(cases)
    assert tried

    def decorate(check: Callable[[Case], None]) -> Callable[[], None]:
        def test() -> None:
            for case in tried:
                try:
                    check(case)
                # A failed `pytest.raises` is no Exception.
                except BaseException as failure:
                    failure.add_note(f"case: {name(case)}")
                    raise

        update_wrapper(test, check)
        # pytest would look there for the parameters.
        del test.__wrapped__  # type: ignore[attr-defined]
        return test

    return decorate
