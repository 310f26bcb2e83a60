"""The parts of `make test-all`, by area. Each takes at most 15 minutes on two cores, without
`--long`.

A file belongs to the first shard that has it. `file_tables.py` explains the tables.
"""

from tests.support.file_tables import has_file

SHARDS = {
    "packaging": {
        "docs": "design_pages links site",
        "integration": "build dependency_ranges gate make type_errors",
        "unit": "constraints guarantees release_script test_imports tidy tiers version",
    },
    "unit": {"property": "**", "unit": "**"},
    "simulation": {"simulation": "**"},
    "storage": {
        "backup": "**",
        "integration": """crash_points disk_* export* repair* snapshots state_repair stor*
            thin_disk torn_states""",
    },
    "redis": {
        "compat": "redis_*",
        "integration": "large_redis resp_*",
        "integration/cli": "import_redis",
        "resp": "**",
    },
    "functions": {
        "integration/engine": "**",
        "integration/events": "**",
        "integration/functions": "**",
        "integration/jobs": "**",
        "integration/push": "**",
    },
    "cli": {"integration/cli": "**"},
    "cluster": {"integration": "*", "integration/monitor": "**"},
    "sdks": {"agents": "**", "compat": "**", "ironflow": "**"},
    "web": {"client_port": "**", "web": "**"},
    "access": {"access": "**"},
    "promises": {"promises": "**"},
    "releases": {"releases": "**"},
    "docs": {"deploy": "**", "docs": "**"},
    "chaos": {"chaos": "**"},
    "bench": {"bench": "**"},
}

INTERPRETED_ONLY = ("packaging",)
"""These test the repository, not a build."""


def shard_of(path):
    return next((name for name, table in SHARDS.items() if has_file(table, path)), None)
