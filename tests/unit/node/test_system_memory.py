"""A process gives back the memory that it no longer uses."""

import platform
import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, gc, sys
from cluster.util.system_memory import anonymous_bytes, release_regularly

async def main(collects):
    gc.freeze()
    gc.disable()
    release_regularly(collects=collects, every_s=0.01)
    burst = [b"x" * size for size in [50_000] * 1000]
    last, peak = burst[-1], anonymous_bytes()  # It keeps the heap from shrinking at its end.
    if collects:
        burst.append(burst)
    del burst
    while anonymous_bytes() > peak - 30_000_000:
        await asyncio.sleep(0.01)

asyncio.run(main(sys.argv[1] == "True"))
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc's heap is trimmed")
@pytest.mark.parametrize("collects", [False, True])
def test_memory_shrinks_after_a_burst(collects):
    assert subprocess.call([sys.executable, "-c", PROGRAM, str(collects)], timeout=60) == 0
