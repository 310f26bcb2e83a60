"""Strategies for logs with the commands of all primitives."""

from hypothesis import strategies as st

from cluster.levels import NEWEST
from cluster.state.commands import Command
from tests.unit.state.queue_strategies import queue_steps_ms, settling_batches
from tests.unit.state.strategies import batches, steps_ms
from tests.unit.state.stream_strategies import stream_batches, stream_steps_ms

Steps = list[tuple[list[Command] | int | None, int]]
"""Commands, a level or nothing, and the time since the step before."""

everything = st.tuples(batches, settling_batches, stream_batches).map(
    lambda parts: parts[0] + parts[1] + parts[2]
)
others = st.sampled_from([None, NEWEST])
mixed_logs = st.lists(
    st.tuples(others | everything, steps_ms | queue_steps_ms), min_size=1, max_size=30
)
stream_logs = st.lists(st.tuples(others | stream_batches, stream_steps_ms), min_size=1, max_size=40)
logs = mixed_logs | stream_logs
