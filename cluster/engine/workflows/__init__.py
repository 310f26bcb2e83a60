"""Workflows in YAML: their definitions, their deployment, and the interpreter of their runs."""
