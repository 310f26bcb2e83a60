"""Ironflow's HTTP API, which the engine serves; `DESIGN.md` is the map."""
