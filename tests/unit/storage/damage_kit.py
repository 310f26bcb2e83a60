"""Damages copies of a small state, and compares every response with a model.

As a program, `damage_kit FOLDER MODE COUNT SEED` prints the outcomes as JSON. Trials run in forked
processes, since LMDB may crash. The modes:

- `start`: any bit or block, before a start;
- `running`: the same without the check of a start;
- `keys`: likewise, but only bits of the keys in leaves and branches.
"""

import json
import os
import resource
import sys
from collections import Counter
from contextlib import suppress
from itertools import islice, takewhile
from pathlib import Path
from random import Random
from struct import unpack_from

from cluster.primitives.checking import checked_rows
from cluster.primitives.kv import keyspace
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import Table, verified_reads, verified_writes
from cluster.storage.lmdb_errors import DAMAGE
from cluster.storage.lmdb_pages import PageFile
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.lmdb_trees import TreeWalker
from cluster.storage.start_check import NODE_BUDGET

PAGE = os.sysconf("SC_PAGESIZE")
KV, ROWS = Table.KV, Table.ELEMENTS
KEYS = [
    *[(KV, b"n\0%03d" % n) for n in range(40)],
    *[(KV, b"n\0" + b"%d" % (n % 3) * (500 + n % 3 // 2 * 500) + b"%02d" % n) for n in range(18)],
    *[(ROWS, b"%04d" % n) for n in range(80)],
]


def change(txn, model, rng, count):
    for table, key in rng.sample(KEYS, count):
        value = rng.randbytes(17_000 if key == b"0041" else 240)
        if rng.random() < 0.25:
            existed = keyspace.delete(txn, key) if table == KV else txn.delete(table, key)
            assert existed == (model.pop((table, key), None) is not None)
            continue
        model[table, key] = value
        if table == KV:
            keyspace.put(txn, key, keyspace.Record(1, 0, value))
        else:
            txn.put(table, key, seal(key, value))


def compare(txn, model):
    """Returns how many reads were refused. The reads of `ROWS` verify nothing themselves."""
    keys = {table: sorted(key for at, key in model if at == table) for table in (KV, ROWS)}
    answered = 0
    for table, key in KEYS:
        value, later = model.get((table, key)), [each for each in keys[table] if each > key]
        with suppress(CorruptState, *DAMAGE):
            if table == KV:
                record = keyspace.get(txn, key)
                assert (record and record.value) == value
            else:
                assert txn.get(table, key) == (value and seal(key, value))
            answered += 1
        with suppress(CorruptState, *DAMAGE):
            if table == KV:
                found = [full for full, _ in islice(keyspace.scan(txn, key[:-1], key), 2)]
                assert found == [each for each in later[:2] if each.startswith(key[:-1])]
            else:
                found = (each for each, _ in txn.scan(table, key + b"\0"))
                end = b"%04d" % (int(key) + 3)
                assert list(takewhile(end.__gt__, found)) == list(takewhile(end.__gt__, later))
                earlier = [each for each in keys[table] if each <= key][:-3:-1]
                assert [each for each, _ in islice(txn.scan_back(table, key), 2)] == earlier
            answered += 1
    return 2 * len(KEYS) - answered


def build(folder, rng):
    """Free pages keep earlier versions of its rows."""
    store, model = LmdbStore(folder, boot_id="boot"), {}
    for count in (len(KEYS), 60, 30, 30):
        with store.write() as txn:
            change(verified_writes(txn), model, rng, count)
    store.checkpoints.begin(0)()
    store.discard()
    return model


def _bytes_of(content, page):
    """The offsets of its keys, and those of its headers and pointers."""
    kind, lower = unpack_from("<HH", content, page + 10)
    if unpack_from("<Q", content, page)[0] != page // PAGE:
        return [], []
    if kind not in (1, 2):
        return [], [*range(page, page + (152 if kind == 8 else 16))]
    keys, structure = [], [*range(page, page + lower)]
    for offset in unpack_from(f"<{lower // 2 - 8}H", content, page + 16):
        size, flags, length = unpack_from("<IHH", content, page + offset)
        key = page + offset + 8
        structure += range(key - 8, key)
        if kind == 2 and (flags == 2 or (length == 8 and size % 8 == 0)):  # A table, or free pages.
            structure += range(key, key + length + size)
            continue
        keys += range(key, key + min(length, 12))
        structure += range(key + length, key + length + 8 * flags)
    return keys, structure


def _free_pages(path):
    file = PageFile(path, PAGE)
    meta = max(file.metas())
    return {
        number
        for leaf in TreeWalker(file, meta).all_leaves(meta.free, is_free_list=True)
        for position in range(len(leaf.keys))
        for number in memoryview(file.value(leaf, position)).cast("Q")[1:]
    }


def damages(path, mode):
    """Offset and new bytes of each. Most of a value is left out, as its bits are all alike."""
    found, content, free = [], path.read_bytes(), _free_pages(path)
    for page in range(0, len(content), PAGE):
        if page // PAGE in free:
            continue
        offsets, structure = _bytes_of(content, page)
        if mode != "keys":
            offsets += [*structure, page + PAGE - 9]
            found += [(at, bytes(512)) for at in range(page, page + PAGE, 512)]
            found.append((page, bytes(PAGE)))
        found += [(at, bytes([content[at] ^ 1 << bit])) for at in offsets for bit in range(8)]
    return found


def _is_intact(store):
    with store.read() as txn, suppress(CorruptState):
        return bool(list(checked_rows(txn)))
    return False


def _use(store, model, mode, rng):
    if mode == "start":
        store.check_pages(NODE_BUDGET)
    is_intact = _is_intact(store)
    try:
        with store.read() as txn:
            refused = compare(verified_reads(txn), model)
        for _ in range(6):
            changed = dict(model)
            with suppress(CorruptState, *DAMAGE):
                with store.write() as txn:
                    change(verified_writes(txn), changed, rng, 6)
                model = changed
        with store.read() as txn:
            refused += compare(verified_reads(txn), model)
    except AssertionError:
        return "wrong, and passes a full check" if is_intact else "wrong"
    if is_intact:
        return "refused, but passes a full check" if refused else "harmless"
    return "some rows refused"


def trial(folder, model, mode, rng):
    store = None
    try:
        store = LmdbStore(folder, boot_id="boot", growth_bytes=1 << 24)
        return _use(store, model, mode, rng)
    except CorruptState:
        return "state refused"
    finally:
        if store is not None:
            store.discard()


def campaign(folder, mode, count, seed):
    rng = Random(seed)
    model = build(folder, rng)
    content = (folder / "data.mdb").read_bytes()
    every = damages(folder / "data.mdb", mode)
    chosen, outcomes = rng.sample(every, min(count, len(every))), []
    while len(outcomes) < len(chosen):
        reading, writing = os.pipe()
        child = os.fork()
        if not child:
            for at, data in chosen[len(outcomes) :]:
                (folder / "data.mdb").write_bytes(content[:at] + data + content[at + len(data) :])
                os.write(writing, trial(folder, model, mode, Random(at)).encode() + b"\n")
            os._exit(0)
        os.close(writing)
        with os.fdopen(reading) as lines:
            outcomes += lines.read().splitlines()
        status = os.waitpid(child, 0)[1]
        if status:
            assert os.WIFSIGNALED(status), chosen[len(outcomes)]
            outcomes.append("crash")
    return Counter(outcomes)


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    _, path, how, *numbers = sys.argv
    sys.stdout.write(json.dumps(campaign(Path(path), how, *map(int, numbers))))
