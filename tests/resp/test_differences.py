"""Where Flo deliberately differs from Redis 7.0, and why. Random scenarios avoid these cases.

Beyond this list, `comparison` tolerates only what two Redis servers do not agree on either: the
order of KEYS, SCAN and ZSCAN and their cursors, random draws, times, and the values of HELLO.
Ranges by member are compared only among equal scores, as Redis defines no others. INFO,
CLIENT INFO, CONFIG GET and COMMAND describe each server, and have fewer fields in Flo.
"""

import shlex

import pytest

from tests.resp.differences import DIFFERENCES


@pytest.mark.parametrize(
    ("script", "expected"),
    [pytest.param(*case, id=reason) for reason, cases in DIFFERENCES.items() for case in cases],
)
def test_differs(redis, flo, script, expected):
    def last_reply(client):
        lines = script.split(";")
        return [client.call("", *map(str.encode, shlex.split(each))) for each in lines][-1].raw

    assert last_reply(flo).startswith(expected.encode())
    assert not last_reply(redis).startswith(expected.encode())
