"""A program that opens a directory and puts one key. It prints what that has cost, as JSON, and
keeps the directory open until its input ends."""

import json
import os
import sys
from time import perf_counter

from bench.harness.footprint import resident_of


def main(directory: str) -> None:
    bare, began = resident_of(os.getpid()), perf_counter()
    from flo.sync import FloClient

    imported, opening = resident_of(os.getpid()), perf_counter()
    with FloClient.open(directory, linger_s=0) as client:
        client.kv.put("greeting", b"hello")
        ended, opened = perf_counter(), resident_of(os.getpid())
        costs = {
            "import_ms": (opening - began) * 1000,
            "put_ms": (ended - opening) * 1000,
            "import_mib": imported.anonymous - bare.anonymous,
            "open_mib": opened.anonymous - imported.anonymous,
        }
        print(json.dumps(costs), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main(sys.argv[1])
