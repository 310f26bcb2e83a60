"""The ids of the steps that a worker stores for itself. They never change."""

from collections.abc import Mapping
from hashlib import blake2b

from flo.wire.messages.run_sagas import CUT as CUT
from flo.wire.messages.run_sagas import REOPENED as REOPENED
from flo.wire.messages.run_sagas import REPEAT as REPEAT
from flo.wire.messages.run_sagas import ROLLBACK as ROLLBACK
from flo.wire.messages.run_sagas import ROLLED_BACK as ROLLED_BACK
from flo.wire.messages.run_sagas import UNDO as UNDO

COMPENSATE = b"@compensate/"
"""It begins the id of the step that registers an undo."""
RUNNING, LEFT = UNDO + b"@running/", UNDO + b"@left/"
"""With the id of a step or call that a rollback cannot undo: since it goes on, or otherwise."""
DEFAULTS = b"@defaults"
"""Such steps have the values that default factories have made."""
REFUSED = b"@refused"
"""While it is open, a saga waits for an operator because of a refusal outside its steps."""
MISMATCH = b"@mismatch/"
"""It begins the id of the step that records a mismatch: then `differs/` or `unasked/`, and the
number of the stored step. The output is `false`, until an edit to `ACCEPTED` accepts that step."""
DIFFERS, UNASKED = MISMATCH + b"differs/", MISMATCH + b"unasked/"
ARGUMENTS = MISMATCH + b"arguments/"
"""With its own number, the id of the last step of a run that other arguments have blocked. Its edit
accepts other arguments for all steps before it."""
ACCEPTED = b"true"
TIMEOUT = b"asyncio.timeout"
"""The name of the step for a durable timeout, and the kind in its id."""
RETRIED = b"@retried/"
"""With the id of a timeout that has cut off a step. It begins again, as `<id>.<n>`."""
WAKE = b"@wake"
"""The sleep of a run that was suspended while it awaited something unknown."""
SKIP = b"@skip/"
"""With the number of a wait whose message or event had the wrong type, and was skipped."""
TASKS = b"@tasks/"
"""With the number of earlier aliases. Its output has further ones, apart by NUL: the path of a task
by its new name, and the path under which its steps are stored."""
EARLY_EVENTS = b"@early-events"
"""The waits that are stored after this step see the events since the run was created, each once."""


def idempotency_key(run: bytes, created_ms: int, salts: Mapping[bytes, int], step_id: bytes) -> str:
    """See `Journal.salts`. `created_ms` changes when the run continues as new."""
    numbers = created_ms, salts.get(ROLLED_BACK, 0), salts.get(step_id, 0)
    return blake2b(run + b"%d %d %d " % numbers + step_id, digest_size=16).hexdigest()
