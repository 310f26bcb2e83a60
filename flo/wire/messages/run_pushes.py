"""The names by which the state machine tells the engine from an endpoint of an `App`."""

from typing import Final

TAKER: Final = b"/push-"
"""In the name under which an engine takes runs for endpoints, and renews their leases."""
ENDPOINT_WORKER: Final = b"push"
"""An endpoint renews the lease under this name, first before it begins the task."""
