"""The outcome of each key, in a temporary file, so that memory does not grow with the keys."""

import sqlite3
from collections.abc import Iterable, Iterator
from typing import NamedTuple

OUTCOMES = WRITTEN, THERE, EXISTING, EXPIRED, REFUSED, DIFFERENT = (
    *("written", "there", "existing", "expired", "refused", "different"),
)
BATCH_KEYS = 500


class KeyOutcome(NamedTuple):
    key: bytes
    outcome: str
    cause: str = ""
    """Why the key is not in the cluster as it is in the source; empty if it is."""


class KeyOutcomes:
    def __init__(self) -> None:
        # Without a name, SQLite unlinks its file as soon as it has opened it.
        self._file = sqlite3.connect("")
        self._file.execute(
            "CREATE TABLE keys (db, key, outcome, cause, PRIMARY KEY (db, key)) WITHOUT ROWID"
        )

    def close(self) -> None:
        self._file.close()

    def note(self, database: int, entries: Iterable[KeyOutcome]) -> None:
        rows = [(database, *each) for each in entries]
        self._file.executemany("REPLACE INTO keys VALUES (?, ?, ?, ?)", rows)

    def unknown(self, database: int, keys: list[bytes]) -> list[bytes]:
        """The keys without an outcome, each once: SCAN may repeat them."""
        query = f"SELECT key FROM keys WHERE db = ? AND key IN ({','.join('?' * len(keys))})"
        known = {key for (key,) in self._file.execute(query, (database, *keys))}
        return [key for key in dict.fromkeys(keys) if key not in known]

    def without_problem(self, database: int) -> Iterator[list[bytes]]:
        """Batches of keys, whose outcomes may be changed meanwhile."""
        query = "SELECT key FROM keys WHERE db = ? AND key > ? AND cause = '' ORDER BY key LIMIT ?"
        after: bytes | int = 0  # Numbers sort before all bytes, also the empty name.
        while keys := [key for (key,) in self._file.execute(query, (database, after, BATCH_KEYS))]:
            after = keys[-1]
            yield keys

    def counts(self) -> dict[str, int]:
        query = "SELECT outcome, count(*) FROM keys GROUP BY outcome"
        return dict.fromkeys(OUTCOMES, 0) | dict(self._file.execute(query).fetchall())

    def causes(self, limit: int) -> list[tuple[int, str, int]]:
        """Database, cause and number of keys; the most frequent first."""
        query = (
            "SELECT db, cause, count(*) FROM keys WHERE cause != ''"
            " GROUP BY db, cause ORDER BY 3 DESC, db, cause LIMIT ?"
        )
        return self._file.execute(query, (limit,)).fetchall()

    def keys_with(self, database: int, cause: str, limit: int) -> list[bytes]:
        query = "SELECT key FROM keys WHERE db = ? AND cause = ? ORDER BY key LIMIT ?"
        return [key for (key,) in self._file.execute(query, (database, cause, limit))]
