"""`python -m scripts.generate_monitoring` writes the alert rules, from the table of findings, and
the Grafana dashboard."""

import json
from pathlib import Path
from typing import NamedTuple

from cluster.findings import TABLE, FindingRule

DEPLOY = Path(__file__).parents[1] / "deploy"
ALERTS = DEPLOY / "prometheus" / "alerts.yml"
DASHBOARD = DEPLOY / "grafana" / "flo.json"

# --- alerts ---

_HEAD = """\
# `make generate` writes this file. Each cluster is a job whose name begins with "flo".
groups:
  - name: flo
    rules:
"""


class Alert(NamedTuple):
    name: str
    query: str
    lasts: str
    severity: str
    pages: bool
    summary: str
    helps: str


_UP = 'up{job=~"flo.*"}'
_SCRAPES = (
    Alert(
        "FloNodeNotScraped",
        f"{_UP} == 0",
        "2m",
        "warning",
        False,
        "{{ $labels.instance }} cannot be scraped",
        "start the node, or check the network from Prometheus to its client port",
    ),
    # Without it, no_leader would be silent just when all nodes are gone.
    Alert(
        "FloClusterNotScraped",
        f"max by (job) ({_UP}) == 0",
        "1m",
        "critical",
        True,
        "no node can be scraped",
        "start the nodes, or check the network from Prometheus to their client ports",
    ),
)


_BY_FUNCTION = "by (job, namespace, function)"
_FUNCTION = "function {{ $labels.function }} in namespace {{ $labels.namespace }}"
_OF_FUNCTION = "{{ $labels.function }} -n {{ $labels.namespace }}"


def _ends(*matchers: str) -> str:
    selector = ", ".join(('function!=""', *matchers))
    return f"sum {_BY_FUNCTION} (rate(flo_function_ends_total{{{selector}}}[15m]))"


_FAILED = 'outcome=~"failed|timed_out"'
_FUNCTIONS = (
    Alert(
        "FloFunctionFailureRatio",
        f"{_ends(_FAILED)} / {_ends()} > 0.1",
        "5m",
        "advisory",
        False,
        f"over 10 % of the runs of {_FUNCTION} fail",
        f"`flo run ls {_OF_FUNCTION} --state failed --state timed_out` lists them; fix the cause,"
        " then retry them with `flo run retry --function {{ $labels.function }}"
        " -n {{ $labels.namespace }}`, unless a compensation has failed",
    ),
    Alert(
        "FloFunctionBacklog",
        f"max {_BY_FUNCTION} (flo_function_oldest_ready_seconds) > 600",
        "5m",
        "advisory",
        False,
        f"a run of {_FUNCTION} has waited over 10 minutes for a worker",
        "start more workers, or raise their concurrency",
    ),
)


def alert_of(row: FindingRule) -> Alert:
    # A node that is cut off sees no leader and no backup, unlike the others: all must agree.
    combined = "min" if row.code in ("no_leader", "backup_late") else "max"
    return Alert(
        f"Flo{row.code.title().replace('_', '')}",
        f'{combined} by (job, code) (flo_findings{{code="{row.code}"}}) > 0',
        "1m" if row.pages else "5m",
        row.severity,
        row.pages,
        row.condition,
        row.helps,
    )


def alerts() -> str:
    text = _HEAD
    for each in (*map(alert_of, TABLE), *_SCRAPES, *_FUNCTIONS):
        text += (
            f"      - alert: {each.name}\n"
            f"        expr: {each.query}\n"
            f"        for: {each.lasts}\n"
            "        labels:\n"
            f"          severity: {each.severity}\n"
            f'          page: "{str(each.pages).lower()}"\n'
            "        annotations:\n"
            f"          summary: {json.dumps('{{ $labels.job }}: ' + each.summary)}\n"
            f"          description: {json.dumps(f'Run `flo doctor`. To do: {each.helps}.')}\n"
        )
    return text


# --- the dashboard ---

_SOURCE = {"type": "prometheus", "uid": "${source}"}
_COLUMNS = 24


class Panel(NamedTuple):
    title: str
    unit: str
    legend: str
    query: str
    kind: str = "timeseries"
    good: tuple[str, int] | None = None
    """For a single number: it is green "from" or "below" this value, and else red."""


def _of(metric: str, *matchers: str) -> str:
    return metric + "{" + ", ".join(('job="$job"', *matchers)) + "}"


def _rate(metric: str, by: str, *matchers: str) -> str:
    return f"sum by ({by}) (rate({_of(metric, *matchers)}[$__rate_interval]))"


def _quantile(share: float, metric: str, by: str) -> str:
    return f"histogram_quantile({share}, {_rate(f'{metric}_bucket', f'{by}, le')})"


def _top(metric: str, by: str, *matchers: str) -> str:
    return f"topk(10, max by ({by}) ({_of(metric, *matchers)}))"


def _number(title: str, query: str, good: tuple[str, int] | None = None) -> Panel:
    return Panel(title, "short", title, query, "stat", good)


def _by(label: str, title: str, unit: str, query: str) -> Panel:
    legend = "/".join("{{" + each + "}}" for each in label.split(", "))
    return Panel(title, unit, legend, query)


def _per_node(title: str, unit: str, metric: str, over_members: str = "sum") -> Panel:
    return _by("instance", title, unit, f"{over_members} by (instance) ({_of(metric)})")


def _p99(title: str, metric: str, by: str) -> Panel:
    return _by(by, f"{title}, p99", "s", _quantile(0.99, metric, by))


def _queues(title: str, state: str) -> Panel:
    by = "namespace, queue"
    return _by(by, title, "short", _top("flo_queue_messages", by, f'state="{state}"'))


def _groups(title: str, metric: str) -> Panel:
    by = "namespace, stream, group"
    return _by(by, title, "short", _top(metric, by))


def _function_runs(title: str, states: str) -> Panel:
    runs = _of("flo_function_runs", f'state=~"{states}"')
    return _by(_NAMED, title, "short", f"topk(10, sum by ({_NAMED}) ({runs}))")


_NAMED, _ENDS = "namespace, function", "flo_function_ends_total"
_REQUESTS, _DURATION = "flo_requests_total", "flo_request_duration_seconds"
_FINDINGS = f"max by (code) ({_of('flo_findings')})"
_PROBLEMS = _of("flo_findings", 'severity!="advisory"')
_LEADERS = f"max by (partition) ({_of('flo_raft_leader')})"
_WAIT = " / ".join(_rate(f"flo_partition_wait_seconds_{x}", "partition") for x in ("sum", "count"))
_LAG = (
    f"max by (instance) (max by (partition) ({_of('flo_raft_commit_index')})"
    f" - on (partition) group_right () {_of('flo_raft_applied_index')})"
)
_BACKUP_AGE = f"time() - max({_of('flo_backup_last_cut_timestamp_seconds')})"
_DONE = " + ".join(
    f"max by (partition) (rate({_of(f'flo_partition_{what}_total')}[$__rate_interval]))"
    for what in ("commands", "reads")
)

_SECTIONS: dict[str, list[Panel]] = {
    "Health": [
        _number("Problems", f"sum(max by (code) ({_PROBLEMS}))", ("below", 1)),
        _number("Nodes ready", f"sum({_of('flo_ready')})"),
        _number("Partitions without a leader", f"sum(1 - {_LEADERS})", ("below", 1)),
        _number("Spare voters", f"min({_of('flo_raft_spare_voters')})", ("from", 1)),
        _by("code", "Findings by code", "short", f"{_FINDINGS} > 0"),
        _per_node("Partitions led", "short", "flo_raft_leader"),
        _by("partition", "Elections", "ops", _rate("flo_raft_elections_total", "partition")),
    ],
    "Requests": [
        _by("door, operation", "Requests", "reqps", _rate(_REQUESTS, "door, operation")),
        _p99("Duration", _DURATION, "operation"),
        _by("operation", "Duration, p50", "s", _quantile(0.5, _DURATION, "operation")),
        _by("outcome", "Failures", "reqps", _rate(_REQUESTS, "outcome", 'outcome!="ok"')),
        _by("reason", "Refused", "reqps", _rate("flo_refused_total", "reason")),
        _by("door", "Connections", "short", f"sum by (door) ({_of('flo_connections')})"),
    ],
    "Queues and streams": [
        _queues("Ready messages", "ready"),
        _queues("Leased messages", "leased"),
        _queues("Dead letters", "dead"),
        _groups("Lag of groups", "flo_group_lag_records"),
        _groups("Pending records", "flo_group_pending_records"),
        _groups("Dead letters of groups", "flo_group_dead_records"),
    ],
    "Functions": [
        _by("state", "Runs", "short", f"sum by (state) ({_of('flo_runs')})"),
        _by("outcome", "Ends by outcome", "ops", _rate(_ENDS, "outcome")),
        _by(_NAMED, "Failures", "ops", f"topk(10, {_rate(_ENDS, _NAMED, _FAILED)})"),
        _function_runs("Ready runs", "ready"),
        _by(_NAMED, "Oldest ready run", "s", _top("flo_function_oldest_ready_seconds", _NAMED)),
        _function_runs("Failed and timed-out runs", "failed|timed_out"),
    ],
    "Partitions": [
        _by("partition", "Commands and reads", "ops", _DONE),
        _by("partition", "Mean wait of a command", "s", _WAIT),
        _by("instance", "Entries not applied", "short", _LAG),
        _by("partition, node", "Copies", "percentunit", _of("flo_copy_progress_ratio")),
        _per_node("State", "bytes", "flo_state_bytes"),
        _per_node("Log", "bytes", "flo_log_bytes"),
    ],
    "Machines": [
        _per_node("Free disk space", "bytes", "flo_disk_free_bytes", "min"),
        _p99("Syncs", "flo_log_sync_duration_seconds", "instance"),
        _p99("Event loop delay", "flo_event_loop_delay_seconds", "instance"),
        _by("instance", "Processor", "percentunit", _rate("process_cpu_seconds_total", "instance")),
        _per_node("Memory", "bytes", "process_resident_memory_bytes"),
        _by("instance, node", "Clock offsets", "s", _of("flo_peer_clock_offset_seconds")),
    ],
    "Backups": [Panel("Age of the last backup", "s", "age", _BACKUP_AGE)],
}


def _panel(panel: Panel) -> dict[str, object]:
    steps: list[dict[str, object]] = [{"color": "text", "value": None}]
    if panel.good is not None:
        low, high = ("green", "red") if panel.good[0] == "below" else ("red", "green")
        steps = [{"color": low, "value": None}, {"color": high, "value": panel.good[1]}]
    target = {
        "refId": "A",
        "expr": panel.query,
        "legendFormat": panel.legend,
        "instant": panel.kind == "stat",
    }
    defaults = {"unit": panel.unit, "thresholds": {"mode": "absolute", "steps": steps}}
    return {
        "type": panel.kind,
        "title": panel.title,
        "datasource": _SOURCE,
        "targets": [target],
        "fieldConfig": {"defaults": defaults, "overrides": []},
    }


def _panels() -> list[dict[str, object]]:
    placed: list[dict[str, object]] = []
    y = 0
    for title, panels in _SECTIONS.items():
        place = {"x": 0, "y": y, "w": _COLUMNS, "h": 1}
        placed.append({"type": "row", "title": title, "collapsed": False, "gridPos": place})
        x, y = 0, y + 1
        for panel in panels:
            width, height = (6, 4) if panel.kind == "stat" else (8, 8)
            placed.append({**_panel(panel), "gridPos": {"x": x, "y": y, "w": width, "h": height}})
            x, y = (x + width, y) if x + width < _COLUMNS else (0, y + height)
    return [{"id": number, **each} for number, each in enumerate(placed, 1)]


def dashboard() -> str:
    source = {"name": "source", "label": "Data source", "type": "datasource", "query": "prometheus"}
    job = {
        "name": "job",
        "label": "Cluster",
        "type": "query",
        "datasource": _SOURCE,
        "query": "label_values(flo_build_info, job)",
        "refresh": 2,
    }
    document = {
        "uid": "flo",
        "title": "Flo",
        "tags": ["flo"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [source, job]},
        "panels": _panels(),
    }
    return json.dumps(document, indent=2) + "\n"


if __name__ == "__main__":
    ALERTS.write_text(alerts())
    DASHBOARD.write_text(dashboard())
