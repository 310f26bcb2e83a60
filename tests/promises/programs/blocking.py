"""`python blocking.py ENDPOINTS`: the blocking client, from several threads."""

import sys
from concurrent.futures import ThreadPoolExecutor

from flo import ConflictError, PutOptions
from flo.sync import FloClient

with (
    FloClient(sys.argv[1], namespace="blocking") as client,
    ThreadPoolExecutor(4) as pool,
):
    counted = pool.map(lambda _: client.kv.incr("n").value, range(40))
    assert sorted(counted) == list(range(1, 41))
    stored = client.kv.put("a", b"1")
    code = "written"
    try:
        client.kv.put("a", b"2", PutOptions(cas_version=stored.version + 1))
    except ConflictError as error:
        code = error.code
    assert code == "CAS_MISMATCH"
    with client.kv.transaction("{t}") as txn:
        txn.put("{t}a", b"1")
    found = client.kv.get("{t}a")
    assert found is not None
    assert found.value == b"1"
    client.queue.enqueue("q", b"one")
    for message in client.queue.consume("q"):
        assert message.payload == b"one"
        client.queue.ack("q", [message.seq])
        break
    client.stream.append("s", b"one")
    assert [record.payload for record in client.stream.read("s").records] == [b"one"]
