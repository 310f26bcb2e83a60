"""Which ended runs cost a read for their unread messages."""

from flo.functions._runtime.worker.unread_checks import SAMPLES_PER_S, UnreadMessageChecks


def admitted(checks, function):
    return sum(checks.admits(function) for _ in range(100))


def test_each_function_without_messages_is_sampled_in_each_second():
    now = [7.0]
    checks = UnreadMessageChecks(lambda: now[0])
    assert [admitted(checks, each) for each in (b"a", b"b", b"a")] == [SAMPLES_PER_S] * 2 + [0]
    now[0] += 1
    assert admitted(checks, b"a") == SAMPLES_PER_S


def test_all_runs_of_a_function_with_messages_are_checked():
    checks = UnreadMessageChecks(lambda: 7.0)
    checks.expect(b"a")
    assert (admitted(checks, b"a"), admitted(checks, b"b")) == (100, SAMPLES_PER_S)
