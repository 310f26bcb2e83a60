"""Clusters for tests that are not about failover: a busy machine causes no election in them."""

import os
from dataclasses import replace

from bench.harness.local_cluster import LocalCluster
from cluster.testing import EmbeddedCluster

ELECTION_TIMEOUT_MS = 5000
"""A client's default timeout: a longer pause fails a test with or without an election."""


class StableEmbeddedCluster(EmbeddedCluster):
    async def _start_node(self, node_id):
        config = self._configs[node_id]
        self._configs[node_id] = replace(config, election_timeout_ms=ELECTION_TIMEOUT_MS)
        await super()._start_node(node_id)


class StableLocalCluster(LocalCluster):
    def _environment(self, node):
        return {**os.environ, "FLO_ELECTION_TIMEOUT_MS": str(ELECTION_TIMEOUT_MS)}
