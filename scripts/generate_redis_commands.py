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
[Redis compatibility](../compatibility/redis.md) describes the differences and limits.
"""


def page() -> str:
    text = _HEAD
    for group, rows in GROUPS.items():
        text += f"\n## {_TITLES.get(group, group.title())}\n\n| command | effect |\n|---|---|\n"
        for row in rows:
            syntax = row.syntax.replace("|", "\\|")
            usage = f"{row.name.upper().replace('|', ' ')} {syntax}".strip()
            text += f"| `{usage}` | {row.summary} |\n"
    return text


if __name__ == "__main__":
    PAGE.write_text(page())
