"""What all loads have in common."""

import asyncio
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from random import Random
from typing import ClassVar

from bench.chaos.cluster_under_test import ClusterUnderTest
from bench.chaos.meter import ThroughputMeter
from bench.chaos.result import CheckResult
from bench.chaos.rounds import FaultRounds


@dataclass
class LoadContext:
    """What the loads of a run share."""

    cluster: ClusterUnderTest
    seed: int
    pace: float = 1.0
    """The part of its full rate that each load offers, as several share the machine."""
    has_deploys: bool = False
    """Some faults need `rounds.fleet`."""
    meter: ThroughputMeter = field(default_factory=ThroughputMeter)
    rounds: FaultRounds = field(default_factory=FaultRounds)
    healed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the last fault is over."""


class Load(ABC):
    """Clients of some primitives, and the judge of what they are told."""

    name: ClassVar[str]

    def __init__(self, scene: LoadContext) -> None:
        self.scene = scene
        self.rng = Random(f"{scene.seed} {self.name}")

    @abstractmethod
    async def work(self) -> None:
        """Calls until the scene is healed, then collects what the verdict needs of the cluster.

        It must not compute for long, as all loads and links share the event loop. Raises
        AssertionError if something does not come to its end, Violation, and errors that no fault
        explains. It may be cancelled, and leaves no process behind.
        """

    @abstractmethod
    async def more(self) -> None:
        """Returns when further calls have succeeded; AssertionError when they do not. It is first
        called while `work` is still connecting."""

    @abstractmethod
    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        """Stores the history in the cluster's directory, and judges it. The nodes have stopped.

        Unless `work` has ended, what is missing says nothing. Raises Violation, AssertionError,
        SearchLimitExceeded and InconclusiveRun.
        """
