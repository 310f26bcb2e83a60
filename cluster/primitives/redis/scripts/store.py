"""The texts of a namespace's scripts, as far as this partition knows them.

A row of META has the store's id and size. Rows of ELEMENTS follow the id, so a flush only drops it:

| place | value |
|---|---|
| `s`, SHA | its rank |
| `t`, SHA | the text |
| `r`, rank | SHA, length of the text |

A *rank* is the origin and a rising number. A full store drops the lowest ranks.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.limits import WRITE_COST
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.redis.database import Database

SCRIPTS_MAX: Final = 4096
STORE_BYTES_MAX: Final = 16 << 20
BY_EVAL: Final = b"e"
BY_LOAD: Final = b"l"
"""Origins, in the order in which their scripts are dropped."""

_ROW: Final = b"scripts\x00"
_HEAD: Final = Struct("<8sQQQ")  # id, scripts, bytes of their texts, last number of a rank
_RANKED: Final = Struct("<40sQ")
_ELEMENTS: Final = Table.ELEMENTS
_META: Final = Table.META


def is_stored(db: Database, sha: bytes) -> bool:
    """The commands of a request often run the same script."""
    if sha != db.known_script:
        if not ScriptStore(db).has(sha):
            return False
        db.known_script = sha
    return True


class ScriptStore:
    """A SHA has 40 hexadecimal digits in lower case."""

    __slots__ = ("_count", "_db", "_id", "_key", "_last", "_nbytes")

    def __init__(self, db: Database) -> None:
        self._db = db
        self._key = key = _ROW + db.namespace
        row = db.txn.get(_META, key)
        head: tuple[bytes, int, int, int] = (
            (b"", 0, 0, 0) if row is None else _HEAD.unpack(unseal(_META, key, row))
        )
        self._id = head[0]
        self._count = head[1]
        self._nbytes = head[2]
        self._last = head[3]

    def has(self, sha: bytes) -> bool:
        return self._get(b"s" + sha) is not None

    def text_of(self, sha: bytes) -> bytes | None:
        return self._get(b"t" + sha)

    def add(self, sha: bytes, text: bytes, origin: bytes) -> None:
        """Loading a script that EVAL has stored raises its rank."""
        old_rank = self._get(b"s" + sha)
        if old_rank is not None and old_rank[:1] >= origin:
            return
        dropped = self._in_the_way(len(text)) if old_rank is None else [(old_rank, sha, len(text))]
        self._db.spend(1 + len(dropped), WRITE_COST * len(text))
        context, self._db.known_script = self._db.writing(), b""
        self._id = self._id or context.new_id().to_bytes(8, "big")
        for its_rank, its_sha, size in dropped:
            for place in (b"r" + its_rank, b"s" + its_sha, b"t" + its_sha):
                context.txn.delete(_ELEMENTS, self._id + place)
            self._count -= 1
            self._nbytes -= size
        self._count += 1
        self._nbytes += len(text)
        self._last += 1
        rank = origin + self._last.to_bytes(8, "big")
        rows = {b"r" + rank: _RANKED.pack(sha, len(text)), b"s" + sha: rank, b"t" + sha: text}
        for place, value in rows.items():
            context.txn.put(_ELEMENTS, self._id + place, seal(self._id + place, value))
        head = _HEAD.pack(self._id, self._count, self._nbytes, self._last)
        context.txn.put(_META, self._key, seal(self._key, head))

    def flush(self) -> None:
        if self._id:
            context, self._db.known_script = self._db.writing(), b""
            context.garbage.add(context.txn, _ELEMENTS, self._id)
            context.txn.delete(_META, self._key)

    def _get(self, place: bytes) -> bytes | None:
        key = self._id + place
        row = self._db.txn.get(_ELEMENTS, key) if self._id else None
        return None if row is None else unseal(_ELEMENTS, key, row)

    def _in_the_way(self, nbytes: int) -> list[tuple[bytes, bytes, int]]:
        """Rank, SHA and length of the scripts that a new one replaces."""
        found: list[tuple[bytes, bytes, int]] = []
        excess, first = self._nbytes + nbytes - STORE_BYTES_MAX, self._id + b"r"
        if excess > 0 or self._count >= SCRIPTS_MAX:
            for key, row in self._db.txn.scan(_ELEMENTS, first):
                ranked: tuple[bytes, int] = _RANKED.unpack(unseal(_ELEMENTS, key, row))
                found.append((key[len(first) :], ranked[0], ranked[1]))
                excess -= ranked[1]
                if excess <= 0:
                    break
        return found
