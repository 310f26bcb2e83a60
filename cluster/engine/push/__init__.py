"""Push mode: the engine takes the runs of functions with endpoints, and posts their tasks."""
