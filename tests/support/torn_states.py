"""Power cuts of a state with checkpoints: each block is any of its versions since the last sync.

`python -m tests.support.torn_states FOLDER TRIALS [DEFECT]` runs it in a process, which LMDB may
kill if there is a defect.
"""

import resource
import shutil
import sys
from pathlib import Path
from random import Random

import lmdb

from cluster.state.store import Table
from cluster.storage.checkpoint_file import record_of_copy
from cluster.storage.lmdb_store import LmdbStore, read_copy

DEFECTS = ("no-pin", "meta-pages-not-restored", "former-pin-closed-early")
TABLES = (Table.KV, Table.HISTORY)
BLOCK = 2048


def content_of(txn):
    return {(table, key): value for table in TABLES for key, value in txn.scan(table, b"")}


class Trial:
    def __init__(self, folder, seed, defect=""):
        self.folder, self.rng, self.defect = folder, Random(seed), defect
        self.data, self.record = folder / "data.mdb", folder / "checkpoint"
        self.model, self.versions, self.durable = {}, [], []
        self.store = LmdbStore(folder, boot_id=None)

    def run(self):
        self.commits(3)
        self.checkpoint(steps=4)
        for _ in range(3):
            for _ in range(self.rng.randrange(2)):
                self.commits(self.rng.randrange(5))
                self.checkpoint(steps=4)
            self.commits(self.rng.randrange(5))
            self.checkpoint(steps=self.rng.randrange(4))
            self.crash()
            self.commits(2)
            with (self.folder / "copy").open("wb") as file:
                self.store.copy_to(file.fileno())
            with read_copy(self.folder / "copy") as txn:
                assert content_of(txn) == self.model
        self.store.discard()
        shutil.rmtree(self.folder)

    def commits(self, count):
        if self.defect == "no-pin":
            self.close_pins(keep=0)
        for _ in range(count):
            with self.store.write() as txn:
                for _ in range(40):
                    row = self.rng.choice(TABLES), b"%d" % self.rng.randrange(150)
                    if self.rng.random() < 0.3:
                        txn.delete(*row)
                        self.model.pop(row, None)
                    else:
                        self.model[row] = self.rng.randbytes(self.rng.choice((9, 300, 300, 9000)))
                        txn.put(*row, self.model[row])
            self.versions.append(self.data.read_bytes())

    def close_pins(self, keep):
        pins = self.store.checkpoints._pins
        while len(pins) > keep:
            pins.pop(0).abort()

    def checkpoint(self, steps):
        """The steps: pinned; the record is written; it is synced; the former pin is closed."""
        if steps >= 1:
            write, pinned = self.store.checkpoints.begin(1), dict(self.model)
            if self.defect == "former-pin-closed-early":
                self.close_pins(keep=1)
            first_synced = len(self.versions) - 1
            self.commits(self.rng.randrange(4))
        if steps >= 2:
            write()
            del self.versions[:first_synced]
            self.durable.append((self.record.read_bytes(), pinned))
        if steps >= 3:
            del self.durable[:-1]
            self.commits(1)
        if steps >= 4:
            checkpoints = self.store.checkpoints
            if self.defect == "no-pin":  # `end` reads one, and the next commits close it.
                checkpoints._pins.append(checkpoints._env.begin())
            checkpoints.end(is_durable=True)

    def crash(self):
        self.store.discard()
        choice = self.rng.choice
        blocks = range(0, len(choice(self.versions)), BLOCK)
        torn = b"".join(choice(self.versions)[at : at + BLOCK].ljust(BLOCK, b"\0") for at in blocks)
        self.data.write_bytes(torn)
        record, model = choice(self.durable)
        if self.defect == "meta-pages-not-restored":
            record = record_of_copy(self.data)
        self.record.write_bytes(record)
        self.store = LmdbStore(self.folder, boot_id=None)
        self.model, self.versions, self.durable = dict(model), [torn], [(record, model)]
        with self.store.read() as txn:
            assert content_of(txn) == model


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    sys.stdout.write(f"{lmdb.__version__}\n")
    sys.stdout.flush()
    for number in range(int(sys.argv[2])):
        Trial(Path(sys.argv[1]) / str(number), number, *sys.argv[3:]).run()
