"""Which command runs a test. Every test is in exactly one tier.

    quick      `make test`: needs only Python, and all of it takes under 4 minutes
    extended   `.ci/run` adds these, within 40 minutes; a file that no table has is extended
    nightly    only `make test-all` runs these

The marks `extended` and `nightly` move a test to that later tier, or with `after=N` all but its
first N cases. The extended tests of `COMPILED_ONLY` run on one build in CI, and on both at night.
`file_tables.py` explains the tables.

A test that `guarantees.toml` names stays in CI, whatever `NIGHTLY` and the mark `nightly` say.
"""

from tests.support.file_tables import has_file
from tests.support.guarantees import is_in_table, patterns_in

TIERS = ("quick", "extended", "nightly")
INTERPRETED_REASON = "only interpreted: "

QUICK = {
    "access": """cancelled_connect certificates cli client client_tls gate http_keys http_routes
        isolation key_files one_namespace operations peer_tls plain_listen resp run_ids settings""",
    "backup": "restore",
    "bench": "key_mixes liveness_figures pairing performance soak_verdict",
    "chaos": "ironflow_judge sourcing_judge",
    "client_port": "closed_connections http inline reader",
    "docs": "design_pages links reference",
    "integration": """action_worker data_plane embedded failover locks node_takeover open_directory
        stored_founding storing take_sessions""",
    "integration/cli": "workflows",
    "integration/engine": "loop",
    "integration/events": "events",
    "integration/functions": "durable history jobs secrets",
    "integration/jobs": "busy_partition",
    "integration/monitor": "doctor",
    "integration/push": "checks pusher",
    "ironflow": "buckets api_server entities runs steps topics websocket",
    "promises": "compare snippets",
    "property": """* -argument_forms -deploys -export -fairness -flow_model -group_key_independence
        -json_path -lane_requests -node_scan -plain_puts -prompt_edits -run_follow -watch_sets""",
    "releases": "reading",
    "resp": "scripts streams",
    "simulation": "first_start short",
    "unit": "* -monitoring_files -names -release_script -tidy -version",
    "unit/cli": "* -completion -up_children",
    "unit/client": "*",
    "unit/histories": "*",
    "unit/members": "*",
    "unit/node": """* -abandoned_commands -acceptance_install -actions -checkpointing -cold_state
        -compaction -comparison -data -embedded -export_engine -export_live -export_runs -findings
        -flow_control -frozen_states -heartbeats -hosting -large_requests -large_runs -log_lines
        -long_work -many_changes -memory_budget -no_space -pattern_waits -queue_waits -relays
        -replica_reader -resp_* -run_* -runs -scan_cursors -silent_origin -snapshot_crashes
        -snapshot_transfer -staging -stopped_logs -storing -stream_calls -unread_answers
        -work_per_pass -write_barriers""",
    "unit/peers": "* -parts",
    "unit/raft": "* -fast_paths -malformed",
    "unit/state": """* -import_elements -json -list_search -lua -queue_dead -redis -redis_*
        -script_limits -stream_gaps""",
    "unit/storage": "* -damaged_pages -holes -sliced_stores -wal_damage -wal_recycle",
    "unit/wire": "*",
    "unit/workflows": "*",
    "web": "application keys node_routes parsers queues redis runs streams workflows",
}

NIGHTLY = {
    "access": "peers_mixed",
    "backup": """copies create_directory export_from follow freeze members moved_edition_2
        moved_runs node_copy node_copy_releases objects restore_interrupted restore_processes
        restore_workers stop_before""",
    "bench": """* -command -compare -key_mixes -liveness_figures -pairing -peers_codecs -performance
        -soak_verdict""",
    "chaos": """damage deploys faults full_disks hooks ironflow_accounts lasting power power_cases
        redis_and_transactions report run_workers sourcing_accounts""",
    "client_port": "hostile one_port",
    "compat": """action_kills client_cost cut_off_node faults jobs redis_js_libraries
        redis_libraries redis_sentinel workflow_kills""",
    "deploy": "balancers containers systemd",
    "docs": "backup_page harness operations_pages queue_workers_page site",
    "integration": """bad_input cut_link dependency_ranges example_embedded_site example_shops
        examples export export_members export_runs export_types gevent large_redis lock_faults
        machines many_tasks moved_nodes other_systems overload own_modules processes pytest_plugin
        queue_faults repair repair_command resp_blocking snapshots thin_disk torn_states type_errors
        python_hosts unwritable_output up work_goes_on""",
    "integration/cli": """export import import_redis kv_documents kv_waits kv_watch namespaces
        run_filters runs stream stream_group values_and_names worker_observability
        worker_processes""",
    "integration/functions": "django kills large_runs owners replay",
    "integration/jobs": "transitions",
    "integration/monitor": "backups compaction findings mixed",
    "ironflow": "moves projection_batches sql_stores stores_cluster webhooks_cluster",
    "property": "deploys lane_requests",
    "releases": """blocked_runs cluster commented_secret event_heads first_start identity level_11
        level_12 level_14_edition_2 level_15_stops level_16_search level_17_checkpoints
        level_18_machines level_19_collections old_worker_restart rolling rolling_clients
        rolling_engines rolling_sagas tables upgrade""",
    "simulation": "backups compactions cut_links liveness machines",
    "unit/cli": "completion",
    "unit/node": "export_runs",
    "web": "schemathesis",
    "web/console": "access data frame history looks timeline workflows",
}

COMPILED = {
    "access": "every_route key_files keys peer_tls resp tls_port",
    "chaos": "chaos",
    "client_port": "closed_connections dialects http reader websocket",
    "integration": """builds data_plane embedded export_round_trip failover resp_connections
        planned_restarts stored_founding storing unseen_deliveries""",
    "integration/cli": "workflows",
    "integration/functions": "durable",
    "ironflow": "api_server workers",
    "resp": "*",
    "simulation": "short",
    "unit": "compiled_modules bootstrap_config levels placement repair",
    "unit/node": "*",
    "unit/peers": "*",
    "unit/raft": "*",
    "unit/state": "*",
    "unit/storage": "*",
    "unit/wire": "*",
}
"""What CI runs again on the compiled build, apart from nightly tests."""

COMPILED_ONLY = {
    "access": "every_route keys tls_port",
    "chaos": "chaos",
    "client_port": "dialects websocket",
    "integration": "export_round_trip planned_restarts resp_connections unseen_deliveries",
    "ironflow": "workers",
    "resp": "*",
    "unit/node": """abandoned_commands acceptance_install actions checkpointing cold_state
        compaction comparison data embedded export_engine export_live findings flow_control
        heartbeats hosting large_requests large_runs log_lines long_work many_changes memory_budget
        no_space pattern_waits queue_waits relays replica_reader resp_* run_* runs scan_cursors
        silent_origin snapshot_transfer stopped_logs storing stream_calls unread_answers
        write_barriers""",
    "unit/peers": "parts",
    "unit/raft": "fast_paths malformed",
    "unit/state": """import_elements json list_search lua queue_dead redis redis_* script_limits
        stream_gaps""",
    "unit/storage": "damaged_pages holes sliced_stores wal_damage wal_recycle",
}
"""CI runs the extended tests of these files only on the compiled build, unless they are
`interpreted_only`. On the interpreted build they are nightly."""

_EXTENDED_FIXTURES = ("before_members", "before_runs", "old_release", "redis_port", "release_0_")
"""The beginnings of their names. They need Redis or the git history."""


def tier_of_file(path):
    if has_file(QUICK, path):
        return "quick"
    return "nightly" if has_file(NIGHTLY, path) else "extended"


def tier_of(item, case):
    """`case` counts the cases of a parametrized test, from 0."""
    found = [tier_of_file(item.path)]
    marks = {each.name for each in item.iter_markers() if case >= each.kwargs.get("after", 0)}
    found += marks.intersection(TIERS)
    if "nightly" in found and is_in_table(item):
        found = ["extended"]
    if "long" in marks:
        found.append("nightly")
    if any(name.startswith(_EXTENDED_FIXTURES) for name in item.fixturenames):
        found.append("extended")
    # CI runs programs and nodes of the newest release (see `release_id`), but the data of all.
    if "-superseded" in item.name and "kept" not in item.fixturenames:
        found.append("nightly")
    return max(found, key=TIERS.index)


def may_have(path, tier):
    """Whether a file must be imported to find all tests of a tier, or of "compiled"."""
    if tier == "compiled":
        return has_file(COMPILED, path)
    if tier == "extended" and patterns_in(path):
        return True
    return TIERS.index(tier_of_file(path)) <= TIERS.index(tier)


def is_in(item, case, tier):
    if tier == "compiled":
        return has_file(COMPILED, item.path) and tier_of(item, case) != "nightly"
    own = tier_of(item, case)
    if own == "extended" and has_file(COMPILED_ONLY, item.path) and not _is_interpreted_only(item):
        own = "nightly"
    return own == tier


def _is_interpreted_only(item):
    reasons = (mark.kwargs.get("reason", "") for mark in item.iter_markers("skipif"))
    return any(reason.startswith(INTERPRETED_REASON) for reason in reasons)
