"""Parts of messages that programs match, because no code or field carries the same fact.

They are part of the protocol and must never change: released clients and nodes match them, and run
histories store them. The rest of a message may be reworded, unless the state machine stores it.
"""

from typing import Final

# --- authorization errors: released clients cannot decode a new reason ---

PERMISSION_NEEDED: Final = "needs the right"
ALL_NAMESPACES: Final = "all namespaces"
TLS_ONLY: Final = "speaks TLS alone"

# --- limits: one status for all ---

NEVER_FITS: Final = "send less at once"

# --- Redis errors, which have no fields ---

NOT_RUN: Final = "not run:"
OUTCOME_UNKNOWN: Final = "outcome unknown:"
SCRIPT_TOO_LONG: Final = "script ran too long"
CROSS_PARTITION: Final = "different partitions"
UNSUPPORTED: Final = "is not served by Flo:"
VALUE_LIMIT: Final = "value_bytes_max"
TRANSIENT_REDIS_ERRORS: Final = (OUTCOME_UNKNOWN, "TRYAGAIN ", "BUSY ")
"""Prefixes of errors that are worth a retry. Older redis-py leaves TRYAGAIN in the text."""

# --- stored in results and run histories ---

DISABLED: Final = b" is disabled: "
UNDEFINED: Final = b" is not defined: "
STEP_PATCHED: Final = b"step %d was: "
STEP_FAILED: Final = " failed: "
STEP_TRACEBACK: Final = b"In the step"
INPUT_OF: Final = "the input of"
ENDPOINT: Final = "the endpoint"

# --- sent by earlier releases ---

OLD_RANGE_ERROR: Final = "of {value}: 0 to {most} allowed"
