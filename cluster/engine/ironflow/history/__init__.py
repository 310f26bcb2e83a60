"""Pauses, edits, time travel and the audit trail of runs."""
