"""What 0.15.0 stored, and what level 18 added: two nodes that are members of one machine."""

import runpy
from collections.abc import Awaitable, Callable
from pathlib import Path

from bench.harness.local_cluster import LocalCluster
from cluster.storage.sealed_files import read_sealed

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.15.0" / "write.py"))
write, end = _BEFORE["write"], _BEFORE["end"]

# No setting names a machine, and `--processes` would put several nodes into one directory.
_ON_A_MACHINE = """
from functools import partialmethod
from cluster.config.node import NodeConfig
from flo.cli import main
place = {"machine": "shared", "member": %d, "member_count": 2}
NodeConfig.__init__ = partialmethod(NodeConfig.__init__, **place)
main(prog_name="flo")
"""


async def change(cluster: LocalCluster, compact: Callable[[], Awaitable[None]]) -> None:
    """As before, but the two nodes that join share a machine."""
    plain = cluster._command

    def on_a_machine(node: int) -> list[str]:
        command = plain(node)
        at = command.index("-m")
        return [*command[:at], "-c", _ON_A_MACHINE % (node - 2), *command[at + 2 :]]

    cluster._command = on_a_machine
    await _BEFORE["change"](cluster, compact)
    nodes = read_sealed(cluster.directory / "node-1" / "members.json")["nodes"]
    assert [each.get("machine") for each in nodes.values()] == [None, "shared", "shared"]
