"""Which tests `make test` runs (the quick tier), and which `make test-all` adds (the extended one).

A test is extended if it needs more than Python, or takes long. The choice is by file, so that the
quick tier does not import the others. Every test is in exactly one tier.
"""

from pathlib import Path

TESTS = Path(__file__).parents[1]

# By folder, the names of files without `test_`. A folder that neither table has is quick.
QUICK_ONLY = {
    "backup": "damage restore",
    "bench": "liveness_figures pairing",
    "chaos": "",
    "compat": "",
    "deploy": "",
    "docs": "links reference",
    "integration": """action_worker data_plane embedded export export_round_trip failover locks
        other_systems resp_connections status stored_founding storing sync_client watch
        worker_contract""",
    "integration/cli": "queue workflows",
    "integration/monitor": "doctor",
    "ironflow": "buckets door entities functions runs steps topics webhooks workers",
    "promises": "public_names snippets",
    "releases": "reading",
    "resp": "pubsub scripts streams",
    "simulation": "lanes short",
    "web/console": "",
}
EXTENDED_ONLY = {
    "access": "engine_process every_route findings ironflow_keys peers_mixed",
    "client_port": "browser hostile one_port",
    "integration/engine": "process",
    "integration/functions": "django kills",
    "integration/jobs": "web",
    "integration/push": "poster",
    "unit": "monitoring_files version",
    "unit/cli": "completion",
    "web": "schemathesis",
}
_EXTENDED_FIXTURES = {
    "before_members",
    "before_runs",
    "old_release",
    "redis_port",
    "release_0_12",
    "release_0_17",
}


def is_quick_file(path):
    folder, name = path.parent.relative_to(TESTS).as_posix(), path.stem.removeprefix("test_")
    if folder in QUICK_ONLY:
        return name in QUICK_ONLY[folder].split()
    return name not in EXTENDED_ONLY.get(folder, "").split()


def tier_of(item):
    """The mark `extended`, Redis or a release from git takes one test out of a quick file."""
    is_extended = item.get_closest_marker("extended") or _EXTENDED_FIXTURES & {*item.fixturenames}
    return "quick" if is_quick_file(item.path) and not is_extended else "extended"
