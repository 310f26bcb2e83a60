"""Rolling deploys of changed functions, and their rollbacks. They hit workers, not nodes."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from bench.chaos.faults import Kinds
from bench.chaos.proofs import FaultHadNoEffect

NEEDS_RUNS = "this fault group needs the `runs` workload in --loads"


class WorkerFleet(Protocol):
    """The workers of a load, and their runs."""

    async def deploy(self, build: str) -> None:
        """Replaces the workers one by one, and returns when a run has met the changed code."""

    async def roll_back(self) -> None: ...


@dataclass
class RollingDeploy:
    """`build` is one of those in `loads/deploy_app`."""

    build: str
    fleet: WorkerFleet | None = None
    """The round sets it."""
    silenced: Sequence[int] = ()
    busy: Sequence[int] = ()
    majority: bool = True

    async def inject(self, _cluster: object) -> None:
        if self.fleet is None:
            raise FaultHadNoEffect(f"cannot inject a deploy fault: {NEEDS_RUNS}")
        await self.fleet.deploy(self.build)

    async def heal(self, _cluster: object) -> None:
        assert self.fleet is not None, "heal() was called before inject()"
        await self.fleet.roll_back()


DEPLOY_FAULTS: Kinds = {
    "deploy an inserted step": lambda _: RollingDeploy("inserted"),
    "deploy a changed type": lambda _: RollingDeploy("retyped"),
    "deploy code that raises": lambda _: RollingDeploy("raising"),
}
