"""A program that is one member of a pysyncobj cluster with a `ReplDict`.

It prints a line when it knows a leader. It answers each line of input, a number of seconds, with
its puts per second as JSON, or with `null` if it is not the leader.
"""

import json
import sys
import time
from functools import partial
from queue import SimpleQueue

from pysyncobj import SyncObj
from pysyncobj.batteries import ReplDict
from pysyncobj.config import SyncObjConf

from bench.embedded.load import IN_FLIGHT, VALUE, Stopwatch, one_caller

_TIMEOUT_S = 30.0


def _many_in_flight(shared: ReplDict, seconds: float) -> float:
    errors: SimpleQueue[int] = SimpleQueue()

    def await_one() -> None:
        if error := errors.get(timeout=_TIMEOUT_S):
            raise RuntimeError(f"a put has failed with pysyncobj's FAIL_REASON {error}")

    stopwatch, in_flight = Stopwatch(seconds), 0
    for key in stopwatch:
        shared.set(key, VALUE, callback=lambda _, error: errors.put(error))
        if in_flight < IN_FLIGHT - 1:
            in_flight += 1
        else:
            await_one()
    for _ in range(in_flight):
        await_one()
    return stopwatch.rate()


def main(own: str, others: list[str], journal: str | None, *, is_tuned: bool) -> None:
    # Without a dump file, a compaction of the journal would leave the data only in memory.
    stored = partial(SyncObjConf, journalFile=journal, fullDumpFile=journal and f"{journal}.dump")
    conf = stored(appendEntriesUseBatch=False, autoTickPeriod=0.001) if is_tuned else stored()
    shared = ReplDict()
    member = SyncObj(own, others, conf, consumers=[shared])
    put = partial(shared.set, sync=True, timeout=_TIMEOUT_S)
    deadline = time.monotonic() + _TIMEOUT_S
    while member._getLeader() is None:
        if time.monotonic() > deadline:
            raise RuntimeError(f"pysyncobj has no leader after {_TIMEOUT_S:g} s")
        time.sleep(0.02)
    print("ready", flush=True)
    for seconds in map(float, sys.stdin):
        rates = None
        if member._isLeader():
            rates = [one_caller(put, seconds), _many_in_flight(shared, seconds)]
        print(json.dumps(rates), flush=True)


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
