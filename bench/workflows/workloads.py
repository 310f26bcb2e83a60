"""The work that all systems do. Their programs follow `bench.runs.program`."""

STEPS = 10
WORKLOADS = ("steps", "apart", "local", "start", "event")
STEPS_BY_WORKLOAD = {"steps": STEPS, "apart": STEPS, "local": STEPS}
