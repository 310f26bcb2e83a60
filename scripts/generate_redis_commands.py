"""`python -m scripts.generate_redis_commands` writes their list from the table of commands."""

from pathlib import Path

from cluster.protocols.resp.table import GROUPS

PAGE = Path(__file__).parents[1] / "docs" / "reference" / "redis-commands.md"
_TITLES = {
    "string": "Strings",
    "generic": "Keys",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLog",
    "geo": "Positions",
    "stream": "Streams",
    "pubsub": "Pub/Sub",
}
_HEAD = """# Redis commands

<!-- `make generate` writes this page. -->

Flo serves these commands, which `COMMAND DOCS` lists too.
[Redis compatibility](../compatibility/redis.md) describes the main differences, and
[Limits and rules](limits/compatibility.md#redis) what applies to many commands.
"""
_CURSORS = "Cursors are below 2^53, and hold at any node."
_NOTES = {
    "incr": "`kv.incr` can add to it too. A counter that `kv.incr` has created is refused.",
    "copy": "It cannot copy to another database.",
    "object|encoding": "Each type has one.",
    "memory|usage": "It estimates the bytes on disk.",
    "scan": f"Keys come in byte order, and only those with the pattern's prefix are read."
    f" {_CURSORS} Nodes remember the latest 10,000 unfinished scans. A forgotten one begins again,"
    " and fails the fourth time. Inside `MULTI`, one page has all keys.",
    "keys": "Outside `MULTI`, other commands run after each 4,096 keys.",
    "randomkey zrandmember": "The choice is not uniform.",
    "hrandfield srandmember spop": "Above 17 members, the choice is only roughly uniform.",
    "del flushdb": "Space is freed in the background.",
    "flushall": "It is atomic for each database, and skips"
    " [spread](limits/compatibility.md#spread-namespaces) ones.",
    "sort": "`ALPHA` compares bytes, and `BY nosort` gives a set in byte order.",
    "hscan sscan zscan": f"{_CURSORS} They never expire.",
    "lindex": "It takes constant time, until `LINSERT` or `LREM` has changed over 30 places.",
    "lpos linsert lrem": "It searches at most 2,000,000 elements.",
    "ltrim": "It must remove at most 2,000,000 elements, or keep at most so many.",
    "zrangebylex": "Where a higher score has a lower member, it returns only some members of the"
    " range: those that Redis finds, in a set of up to 128. A page of `LIMIT` may then be short.",
    "zlexcount": "Where a higher score has a lower member, it may count others too.",
    "setbit": "A value of 16 MiB holds 134,217,728 bits.",
    "bitfield": "With `OVERFLOW SAT`, a number near -2^63 sets a signed field to its minimum, where"
    " Redis sets the maximum.",
    "pfadd": "Counts equal those of Redis, and each server reads the other's values, though their"
    " bytes may differ.",
    "pfcount": "It is a read, and stores no count.",
    "geosearch": "Unsorted results, and those of `COUNT ANY`, are in the order of their scores.",
    "geosearchstore": "The last digits of `STOREDIST` may differ from those of Redis.",
    "xtrim": "`~` trims whole blocks of 100 entries.",
    "xreadgroup": "If its key or group is removed while it blocks, it gets the error of a new call."
    " `XREAD` keeps waiting.",
    "xinfo|stream": "The `radix-tree` fields are 0. An import keeps the last id, but not"
    " `entries-added` or `max-deleted-entry-id`.",
    "xinfo|groups": "`lag` is always exact. `entries-read` follows from it, so `ENTRIESREAD` is"
    " ignored.",
    "eval_ro": "It runs as a read, and does not store the script.",
    "watch": "For a missing key, `EXEC` may also fail after thousands of other keys came and went.",
    "multi": "It stays in one database from `WATCH` on, and cannot contain `FLUSHALL`, `HELLO`,"
    " `CLIENT REPLY` or changes of subscriptions.",
    "publish": "Its count, like those of `PUBSUB`, covers the nodes that answer within a round trip"
    " plus 100 ms. A late node still delivers, and delays a publisher only once.",
    "pubsub|channels": "Each node gives at most 2 MiB of names.",
    "reset": "It also forgets the API key.",
    "client|list": "It has fewer fields, and covers this node's connections with the same key, or"
    " all of them for an admin of all namespaces.",
    "client|kill": "It covers this node's Redis clients.",
    "info": "It has fewer fields, describes this node, and counts the keys that the client may"
    " read.",
    "role": 'Every node says `master`, so ioredis cannot connect with `role: "slave"`. An isolated'
    " one says `MASTERDOWN`.",
    "sentinel|masters": "Ages, offsets and epochs are 0. Without a majority the master is down.",
    "config|get": "For `notify-keyspace-events` it needs a leader in some partition. A pattern"
    " waits 300 ms for one, and then shows the flags last read.",
    "config|set": "It needs a leader in every partition. After `ERR outcome unknown` only some may"
    " have the new flags, so send it again.",
}
"""Differences from Redis and limits of single commands, by their names."""


def page() -> str:
    text = _HEAD
    notes = {name: " " + note for names, note in _NOTES.items() for name in names.split()}
    for group, rows in GROUPS.items():
        text += f"\n## {_TITLES.get(group, group.title())}\n\n| command | effect |\n|---|---|\n"
        for row in rows:
            syntax = row.syntax.replace("|", "\\|")
            usage = f"{row.name.upper().replace('|', ' ')} {syntax}".strip()
            text += f"| `{usage}` | {row.summary}{notes.pop(row.name, '')} |\n"
    assert not notes, f"there are notes on unknown commands: {list(notes)}"
    return text


if __name__ == "__main__":
    PAGE.write_text(page())
