"""Makes short work rest as long work does."""

import pytest


def rest_everywhere(patch: pytest.MonkeyPatch, *, steps: int = 0, store_bytes: int = 2000) -> None:
    """Each slice has so many `steps`, and a store of more than `store_bytes` rests too."""
    patch.setattr("cluster.state.yield_points.STEPS", steps)
    patch.setattr("cluster.state.overlay.MANY_ROWS", 4)
    patch.setattr("cluster.partition.slices.FIRST_SLICE_S", -1.0)
    patch.setattr("cluster.partition.slices.SLICE_S", -1.0)
    patch.setattr("cluster.partition.replica.LONG_FLUSH_BYTES", store_bytes)
    patch.setattr("cluster.primitives.redis.scripts.stopwatch.SAMPLE_S", 0.0)
