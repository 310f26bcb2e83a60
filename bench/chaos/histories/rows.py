"""Calls as JSON objects, for the files in which histories are stored."""

import math

from bench.chaos.histories.redis_keys import RedisCall
from bench.chaos.histories.redis_pops import PopCall
from bench.chaos.histories.serializable import Attempt
from bench.chaos.histories.transfers import BalanceRead, Transfer


def row_of(call: RedisCall | PopCall | BalanceRead | Transfer | Attempt) -> dict[str, object]:
    """Its fields; an end that never came is null.

    `asdict` would take ten times as long, as it copies each value.
    """
    row = {name: getattr(call, name) for name in call.__slots__}
    return row | {"end": None} if row["end"] == math.inf else row
