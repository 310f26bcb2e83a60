"""Clusters for tests that are not about failover: a busy machine causes no election in them."""

import os
from dataclasses import replace

from bench.harness.local_cluster import LocalCluster
from cluster.testing import EmbeddedCluster
from tests.support.waiting import until

ELECTION_TIMEOUT_MS = 5000
"""A client's default timeout: a longer pause fails a test with or without an election."""


class StableEmbeddedCluster(EmbeddedCluster):
    async def _found(self):
        await super()._found()
        # A later transfer would end what only a leader knows, such as a reservation of keys.
        await until(self._has_preferred_leaders)

    def _has_preferred_leaders(self):
        nodes = [node._core.partitions for node in self._nodes.values()]
        groups = [each.group for partitions in nodes for each in partitions.values()]
        return all(nodes) and all(each.leader == each.members.voters[0] for each in groups)

    async def _start_node(self, node_id):
        config = self._configs[node_id]
        self._configs[node_id] = replace(config, election_timeout_ms=ELECTION_TIMEOUT_MS)
        await super()._start_node(node_id)


class StableLocalCluster(LocalCluster):
    def _environment(self, node):
        return {**os.environ, "FLO_ELECTION_TIMEOUT_MS": str(ELECTION_TIMEOUT_MS)}
