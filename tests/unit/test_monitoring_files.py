"""The alert rules, the scrape configuration and the dashboard in deploy/."""

import json
import re
from pathlib import Path

from cluster.findings import TABLE
from cluster.monitor.table import METRICS
from scripts.generate_monitoring import ALERTS, DASHBOARD, alert_of, alerts, dashboard
from tests.support.promtool import promtool

SUFFIXES = {"histogram": ("_bucket", "_sum", "_count"), "summary": ("_sum", "_count")}
LABELS = {
    "process_cpu_seconds_total": (),
    "process_resident_memory_bytes": (),
    **{each.name + end: each.labels for each in METRICS for end in SUFFIXES.get(each.kind, [""])},
}
"""By series. An integration test checks that nodes have them all."""


def _targets() -> list[dict]:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [target for panel in panels for target in panel.get("targets", ())]


def _check_rules(folder: Path, series: dict[str, str], expected: list[tuple[str, list]]) -> None:
    """After ten minutes of these values, each alert fires with these labels and annotations."""
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "alert_rule_test": [
            {"eval_time": "10m", "alertname": name, "exp_alerts": firing}
            for name, firing in expected
        ],
    }
    path = folder / "test.json"
    path.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}))
    assert "SUCCESS" in promtool("test", "rules", path)


def _firing(summary: str, helps: str, **labels: str) -> list[dict]:
    description = f"Run `flo doctor`. To do: {helps}."
    annotations = {"summary": f"{labels['job']}: {summary}", "description": description}
    return [{"exp_labels": labels, "exp_annotations": annotations}]


def test_the_files_are_current() -> None:
    assert ALERTS.read_text() == alerts(), "run `make generate`"
    assert DASHBOARD.read_text() == dashboard(), "run `make generate`"


def test_prometheus_accepts_configuration_and_rules() -> None:
    assert f"{len(TABLE) + 4} rules found" in promtool("check", "rules", ALERTS)
    assert "1 rule files found" in promtool("check", "config", ALERTS.with_name("prometheus.yml"))


def test_each_finding_that_lasts_fires_once_for_its_cluster_and_two_page(tmp_path: Path) -> None:
    clusters = {"flo": "1x10", "flo-well": "0x10", "flo-brief": "0x9 1"}
    series = {
        f'flo_findings{{job="{job}", instance="{node}", code="{row.code}"}}': values
        for row in TABLE
        for job, values in clusters.items()
        for node in "ab"
    }
    paging = ("no_leader", "disk_full", "map_full", "other_cluster", "writes_set_aside")
    expected = []
    for row in TABLE:
        page = "true" if row.code in paging else "false"
        labels = {"job": "flo", "code": row.code, "severity": row.severity, "page": page}
        expected.append((alert_of(row).name, _firing(row.condition, row.helps, **labels)))
    _check_rules(tmp_path, series, expected)


def test_a_node_that_is_cut_off_does_not_speak_for_the_cluster(tmp_path: Path) -> None:
    series = {
        f'flo_findings{{job="flo", instance="{node}", code="{code}"}}': values
        for code in ("no_leader", "backup_late")
        for node, values in (("a", "1x10"), ("b", "0x10"))
    }
    _check_rules(tmp_path, series, [("FloNoLeader", []), ("FloBackupLate", [])])


def test_nodes_that_cannot_be_scraped(tmp_path: Path) -> None:
    series = {'up{job="flo", instance="a"}': "0x10", 'up{job="other", instance="c"}': "0x10"}
    one = _firing(
        "a cannot be scraped",
        "start the node, or check the network from Prometheus to its client port",
        job="flo",
        instance="a",
        severity="warning",
        page="false",
    )
    whole = _firing(
        "no node can be scraped",
        "start the nodes, or check the network from Prometheus to their client ports",
        job="flo",
        severity="critical",
        page="true",
    )
    _check_rules(tmp_path, series, [("FloClusterNotScraped", whole)])
    series['up{job="flo", instance="b"}'] = "1x10"
    _check_rules(tmp_path, series, [("FloNodeNotScraped", one), ("FloClusterNotScraped", [])])


def _of_function(metric: str, function: str, node: str, more: str = "") -> str:
    return (
        f'{metric}{{job="flo", instance="{node}", namespace="shop", function="{function}"{more}}}'
    )


_ADVISORY = {"job": "flo", "namespace": "shop", "severity": "advisory", "page": "false"}


def test_the_failure_ratio_of_a_function_is_that_of_all_nodes(tmp_path: Path) -> None:
    per_minute = {"charge": (80, 10, 10), "mail": (980, 10, 10), "": (0, 10, 10), "idle": (0, 0, 0)}
    places = (("a", "completed"), ("b", "failed"), ("b", "timed_out"))
    series = {
        _of_function("flo_function_ends_total", function, node, f', outcome="{end}"'): f"0+{n}x10"
        for function, ends in per_minute.items()
        for (node, end), n in zip(places, ends, strict=True)
    }
    firing = _firing(
        "over 10 % of the runs of function charge in namespace shop fail",
        "`flo run ls charge -n shop --state failed --state timed_out` lists them; fix the cause,"
        " then retry them with `flo run retry --function charge -n shop`, unless a compensation"
        " has failed",
        function="charge",
        **_ADVISORY,
    )
    _check_rules(tmp_path, series, [("FloFunctionFailureRatio", firing)])


def test_a_backlog_that_lasts_fires_once_for_its_function(tmp_path: Path) -> None:
    waits = {"charge": "600+60x10", "mail": "30x10", "caught_up": "700x8 0 0"}
    series = {
        _of_function("flo_function_oldest_ready_seconds", function, node): values
        for function, values in waits.items()
        for node in "ab"
    }
    firing = _firing(
        "a run of function charge in namespace shop has waited over 10 minutes for a worker",
        "start more workers, or raise their concurrency",
        function="charge",
        **_ADVISORY,
    )
    _check_rules(tmp_path, series, [("FloFunctionBacklog", firing)])


def test_every_query_of_the_dashboard_parses(tmp_path: Path) -> None:
    rules = [
        {"record": f"panel:{number}", "expr": each["expr"].replace("$__rate_interval", "1m")}
        for number, each in enumerate(_targets())
    ]
    path = tmp_path / "rules.json"
    path.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    assert f"{len(rules)} rules found" in promtool("check", "rules", path)


def test_the_dashboard_names_only_metrics_and_labels_that_nodes_have() -> None:
    assert _targets()
    for target in _targets():
        query = target["expr"]
        metrics = re.findall(r"(\w+)\{", query)
        assert metrics, query
        assert set(metrics) <= LABELS.keys(), query
        grouped = ", ".join(re.findall(r"(?:by|on) \((.*?)\)", query))
        used = re.findall(r"\w+", grouped) + re.findall(r'(\w+)!?="', query)
        used += re.findall(r"\{\{(\w+)", target["legendFormat"])
        known = {"job", "instance", "le", *(label for each in metrics for label in LABELS[each])}
        assert set(used) <= known, query
