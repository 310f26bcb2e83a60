"""The engine: workflows, schedules and followers of streams, in a process beside each node."""
