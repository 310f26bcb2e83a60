"""Jobs and durable functions. `flo` exports the public names; DESIGN.md explains the parts."""
