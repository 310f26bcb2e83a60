"""What can be wrong with a cluster: one table for `flo doctor`, the log, metrics and alerts.

`find` compares what is known (`ClusterView`) with each row of `TABLE`. It needs no node: the
command line asks the same questions about what it learned from several nodes. DESIGN.md says how to
add one.
"""

from cluster.findings.members import moves_in_words
from cluster.findings.moves import PlacementProgress, plan_of
from cluster.findings.nodes import CLOCKS_DIFFER_MS, RELEASES_DIFFER_S, release
from cluster.findings.rows import Finding, FindingDetails, FindingRule, Severity, listed
from cluster.findings.table import TABLE, find
from cluster.findings.work import BEHIND_MAX

__all__ = [
    "BEHIND_MAX",
    "CLOCKS_DIFFER_MS",
    "RELEASES_DIFFER_S",
    "TABLE",
    "Finding",
    "FindingDetails",
    "FindingRule",
    "PlacementProgress",
    "Severity",
    "find",
    "listed",
    "moves_in_words",
    "plan_of",
    "release",
]
