"""Starts, watches and restarts the engine of a node; `flo/engine/DESIGN.md` describes both."""
