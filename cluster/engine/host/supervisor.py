"""Starts the engine when it is needed, tells it its partition assignment, and replaces it when it
fails."""

import logging
from typing import TYPE_CHECKING, NamedTuple, Protocol

from cluster.engine.host.assignments import PartitionAssignment
from cluster.findings.cluster_view import ENGINE_DOWN, ENGINE_STARTING, ENGINE_UP
from flo._util.processes import Backoff

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.util.clock import Clock

LOOK_S = 0.05
DOWN_AFTER_S = 3.0
"""Without a heartbeat for so long, other nodes take over the engine's partitions."""
KILL_AFTER_S = 30.0
STEADY_S = 60.0
"""An engine that has worked for so long ends a series of failures."""
_STEP_MAX_S = 0.5
"""The most that one look adds to a silence: what stalls the node stalls its engine too."""

logger = logging.getLogger("flo.engine")


class RunningEngine(Protocol):
    """One life of an engine."""

    def assign(self, assignment: PartitionAssignment) -> None: ...

    def was_heard(self) -> bool:
        """Whether its loop has run since the last call."""
        ...

    def ending(self) -> str | None:
        """How it has ended, as in "it ..."; None while it lives."""
        ...

    def kill(self) -> None: ...

    async def stop(self) -> None: ...


class EngineState(NamedTuple):
    """As the fields of `NodeHealth` that begin with `engine`."""

    state: str = ""
    restarts: int = 0
    failures: int = 0
    ending: str = ""


class Supervisor:
    """Call `tick` with every tick of the node. `tell` is called when `state` has changed."""

    def __init__(
        self,
        look: "Callable[[], PartitionAssignment | None]",
        launch: "Callable[[], RunningEngine]",
        clock: "Clock",
        tell: "Callable[[EngineState], None]",
    ) -> None:
        self._look = look
        self._launch = launch
        self._clock = clock
        self._tell = tell
        self.state = EngineState()
        self.running: RunningEngine | None = None
        self._assignment: PartitionAssignment | None = None
        self._looked_at = 0.0
        self._started_at = 0.0
        self._backoff = Backoff(STEADY_S, clock.monotonic)
        self._silent_s = 0.0
        self._is_stopping = False

    def tick(self) -> None:
        if self._clock.monotonic() - self._looked_at >= LOOK_S:
            self.look()

    def look(self) -> None:
        now = self._clock.monotonic()
        passed_s, self._looked_at = now - self._looked_at, now
        assignment = None if self._is_stopping else self._look()
        if assignment is None:
            return
        if self.running is not None:
            self._watch(self.running, now, min(passed_s, _STEP_MAX_S))
        elif now >= self._backoff.resume_at:
            self._start(now)
        if self.running is not None and assignment != self._assignment:
            self._assignment = assignment
            self.running.assign(assignment)

    async def stop(self) -> None:
        """May be called twice."""
        self._is_stopping = True
        if self.running is not None:
            await self.running.stop()
            self.running = None

    def _start(self, now: float) -> None:
        self.running = self._launch()
        self._assignment, self._started_at, self._silent_s = None, now, 0.0
        if self.state.state:
            self._become(self.state._replace(restarts=self.state.restarts + 1))
        else:
            self._become(EngineState(ENGINE_STARTING))

    def _watch(self, running: RunningEngine, now: float, passed_s: float) -> None:
        state, ending = self.state, running.ending()
        if ending is not None:
            if self._silent_s >= KILL_AFTER_S:
                ending = f"was killed after not responding for {KILL_AFTER_S:g} s"
            self._ended(ending)
        elif self._silent_s >= KILL_AFTER_S:
            running.kill()
        elif running.was_heard():
            self._silent_s = 0.0
            if state.failures and now - self._started_at >= STEADY_S:
                self._become(EngineState(ENGINE_UP, state.restarts))
            elif state.state != ENGINE_UP:
                logger.info("the engine is running")
                self._become(state._replace(state=ENGINE_UP))
        else:
            self._silent_s += passed_s
            if self._silent_s >= DOWN_AFTER_S and state.state != ENGINE_DOWN:
                if state.state == ENGINE_UP:
                    logger.warning("the engine has not responded for %g s", DOWN_AFTER_S)
                self._become(state._replace(state=ENGINE_DOWN))

    def _ended(self, ending: str) -> None:
        failures = self.state.failures
        logger.error("the engine %s; restarting it in %.1f s", ending, self._backoff.note_crash())
        self.running = None
        self._become(EngineState(ENGINE_DOWN, self.state.restarts, failures + 1, ending))

    def _become(self, state: EngineState) -> None:
        self.state = state
        self._tell(state)
