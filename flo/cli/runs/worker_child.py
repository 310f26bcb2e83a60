"""A process of `flo worker`, as the supervisor sees it."""

import signal
import subprocess
from math import inf
from time import monotonic

from flo._util.process_tree import kill_descendants
from flo._util.processes import module_command
from flo._util.system import IS_POSIX
from flo.cli.runs import worker_process
from flo.cli.runs.worker_options import ProcessConfig
from flo.cli.runs.worker_state import (
    OVERDUE_AFTER_S,
    TICK_S,
    AppRegistrationInfo,
    LeaseRow,
    SharedMemoryField,
    SupervisorCommand,
    WorkerSharedMemory,
    tag_of,
)
from flo.wire.messages.run_ids import format_id

BLOCKED_AFTER_S = 1.0
"""A process without a heartbeat for so long is blocked."""
BLOCKED_MAX_S = 300.0
"""How long a run without a timeout may stay in a blocked process."""
BESIDE_OVERDUE_S = 30.0
"""The same if a timed-out run is there too, unless another one is known to block it."""
_EXIT_S = 5.0
"""What a process gets for its clean-up once it has only timed-out code left."""


class ChildProcess:
    def __init__(self, assignment: ProcessConfig, state: WorkerSharedMemory) -> None:
        """Starts the process. Raises OSError."""
        self.state = state
        self.is_retiring = False
        self.profile: AppRegistrationInfo | None = None
        self.blocked_s = 0.0
        """Counted in looks, so that a freeze of the supervisor adds nothing."""
        self.stuck_s = 0.0
        """The part of that time since its last step has ended, or its last task has begun."""
        self.kill_reason: str | None = None
        self._heartbeat = self._progress = self._blocker = 0
        self._was_overdue = False
        self._done_s = 0.0
        inherited = [state.address] if isinstance(state.address, int) else []
        self.process = subprocess.Popen(
            (*module_command(worker_process.__name__), assignment.options.target),
            env=assignment.environment(),
            pass_fds=inherited,
        )

    def __str__(self) -> str:
        return f"process {self.process.pid}"

    @property
    def is_loaded(self) -> bool:
        return bool(self.state.fields[SharedMemoryField.IS_LOADED])

    @property
    def is_blocked(self) -> bool:
        return self.blocked_s >= BLOCKED_AFTER_S

    def look(self) -> None:
        """Called once in each tick."""
        fields = self.state.fields
        fields[SharedMemoryField.SUPERVISOR_HEARTBEAT] += 1
        if fields[SharedMemoryField.IS_FROZEN]:
            self.process.send_signal(signal.SIGCONT)
        is_silent = self.is_loaded and fields[SharedMemoryField.HEARTBEAT] == self._heartbeat
        self.blocked_s = self.blocked_s + TICK_S if is_silent else 0.0
        is_stuck = is_silent and fields[SharedMemoryField.PROGRESS] == self._progress
        self.stuck_s = self.stuck_s + TICK_S if is_stuck else 0.0
        self._heartbeat = fields[SharedMemoryField.HEARTBEAT]
        self._progress = fields[SharedMemoryField.PROGRESS]
        self.profile = self.profile or self.state.profile()

    def order(self, order: SupervisorCommand) -> None:
        """Has it end after the work that has begun."""
        self.is_retiring = True
        self.state.fields[SharedMemoryField.ORDER] = order
        # The app may have its own handler. On Windows this would be a kill.
        if not self.is_loaded or (order is SupervisorCommand.STOP and IS_POSIX):
            self.process.terminate()

    def pass_signal(self, number: int) -> None:
        if self.state.fields[SharedMemoryField.SIGNALS] >> number & 1:
            self.process.send_signal(number)

    def kill(self, reason: str) -> None:
        fields = self.state.fields
        if self.kill_reason is None:
            self.kill_reason, self._blocker = reason, fields[SharedMemoryField.BLOCKER]
            self._was_overdue = any(each.overdue_at <= monotonic() for each in self.state.held())
            if fields[SharedMemoryField.ENDS_PROGRAMS] and self.process.poll() is None:
                kill_descendants(self.process.pid)
        self.process.kill()

    def is_bystander(self, held: LeaseRow) -> bool:
        """Whether it was killed for the sake of another run than this one, which is not overdue."""
        return self._blocker != tag_of(held.run) if self._blocker else self._was_overdue

    def overdue(self) -> str | None:
        """Why it must be replaced, if it is too blocked to notice that timed-out code continues."""
        if not self.is_blocked:
            return None
        before = monotonic() - OVERDUE_AFTER_S
        late = [each for each in self.state.held() if each.overdue_at <= before]
        return _still_runs(late[0]) if late else None

    def hangs(self) -> str | None:
        """Why it must be killed, if nothing healthy is left that could end by itself."""
        if not (self.is_retiring or self.is_blocked):
            return None
        now, held = monotonic(), self.state.held()
        late = [each for each in held if each.overdue_at <= now]
        blocker = self.state.fields[SharedMemoryField.BLOCKER]
        is_suspect = any(blocker in (0, tag_of(each.run)) for each in late)
        patience_s = BESIDE_OVERDUE_S if is_suspect else BLOCKED_MAX_S
        if not all(self._is_given_up(each, now, patience_s) for each in held):
            self._done_s = 0.0
            return None
        if not late:
            is_over = self.stuck_s >= patience_s and self.profile is not None
            return f"its event loop was blocked for {self.stuck_s:.0f} s" if is_over else None
        self._done_s += TICK_S
        is_over = self.is_blocked or self._done_s >= _EXIT_S
        return _still_runs(late[0]) if self.is_retiring and is_over else None

    def _is_given_up(self, held: LeaseRow, now: float, patience_s: float) -> bool:
        if held.overdue_at < inf:
            return held.overdue_at <= now
        return self.stuck_s >= max(patience_s, held.lease_ms / 1000)


def _still_runs(held: LeaseRow) -> str:
    cause = "was cancelled" if held.is_cancelled else "has timed out"
    return f"run {format_id(held.run)} {cause}, and its code has not returned"
