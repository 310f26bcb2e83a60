"""Starts, watches and restarts the engine of a node; `cluster/engine/DESIGN.md` describes both."""
