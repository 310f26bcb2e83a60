"""Carries out a plan: tries its executors in turn, until one of them has a result.

Each function returns the plan's result, or None if the run waits.
"""

from hashlib import blake2b

from cluster.engine.workflows.cache import CachedResult, ExecutorHealth
from cluster.engine.workflows.program import CacheSpec, ExecutorPlan, Step
from cluster.engine.workflows.state import ExecutorPlanState
from cluster.engine.workflows.task import (
    FAILURE,
    SUCCESS,
    TIMEOUT,
    StepError,
    StepResult,
    WorkflowTask,
    is_failure,
)
from cluster.engine.workflows.values import ValueResolver, decoded, encoded, follow
from flo.wire.messages import run as wire


class PlanExecution:
    def __init__(self, turn: WorkflowTask, values: ValueResolver, step: Step) -> None:
        self._turn = turn
        self._values = values
        self._step = step
        self._name = name = step["plan"]
        self._plan = plan = turn.program["plans"][name]
        self._now_ms = turn.world.now_ms()
        gauges = turn.loaded.gauges
        if name not in gauges:
            gauges[name] = [ExecutorHealth(each, plan["health"]) for each in plan["executors"]]
        self._gauges = gauges[name]

    async def call(self) -> StepResult | None:
        """Begins the plan, or continues after the pause before an executor's next attempt."""
        turn, cache = self._turn, self._plan["cache"]
        data = await self._values.render(self._step.get("input"))
        way = turn.state.plan
        if way is None:
            key = b"" if cache is None else self._key(cache, data)
            position = b""
            if cache is not None and key:
                output = await self._cached(cache, key)
                if output is not None:
                    return StepResult(SUCCESS, output)
                position = await turn.world.events_end() if cache["events"] else b""
            way = turn.state.plan = ExecutorPlanState(self._order(), key, position)
        return await self._try(way, data, None)

    async def take(
        self, way: ExecutorPlanState, ended: wire.Step, result: StepResult
    ) -> StepResult | None:
        """Continues after the end of an executor's call."""
        turn, plan = self._turn, self._plan
        executor = plan["executors"][way.order[0]]
        is_fatal = _is_among(result, plan["fatal"])
        has_failed = is_fatal or _has_failed(plan, result)
        self._gauges[way.order[0]].record(
            self._now_ms,
            answered=not result.is_error,
            succeeded=result.outcome == SUCCESS,
            is_fault=has_failed and not is_fatal,
        )
        if not has_failed:
            turn.note(b"plan_executor_success", executor["name"])
            if way.key and result.outcome == SUCCESS:
                cached = CachedResult(result.output, self._now_ms, way.position)
                turn.memory.results.put(way.key, cached, len(result.output))
            return result
        way.tries, way.first_ms = way.tries + 1, way.first_ms or ended.began_ms
        ms = turn.retry_ms(executor["retry"], way.tries, ended.ended_ms - way.first_ms)
        if ms is not None and not is_fatal and not self._gauges[way.order[0]].is_open(self._now_ms):
            turn.note(b"plan_executor_retry", executor["name"])
            turn.pause(ms)
            return None
        self._give_up(way, b"plan_executor_exhausted", has_failed=True)
        data = await self._values.render(self._step.get("input")) if way.order else b""
        return await self._try(way, data, result)

    async def _try(
        self, way: ExecutorPlanState, data: bytes, last: StepResult | None
    ) -> StepResult | None:
        turn, now_ms = self._turn, self._now_ms
        while way.order:
            gauge = self._gauges[way.order[0]]
            if gauge.is_open(now_ms):
                self._give_up(way, b"plan_breaker_skip", has_failed=False)
                continue
            if not way.tries and gauge.delay_ms(now_ms) and self._prefer_one_with_room(way):
                continue
            executor = self._plan["executors"][way.order[0]]
            turn.note(b"plan_executor_start", executor["name"])
            try:
                delay_ms, timeout_ms = gauge.admit(now_ms), executor["timeout_ms"]
                await turn.call(executor["target"], data, delay_ms=delay_ms, timeout_ms=timeout_ms)
            except StepError as error:
                last = error.result
                del turn.notes[-1]  # A report has capacity for two notes of each executor.
                self._give_up(way, b"plan_executor_exhausted", has_failed=True)
                continue
            turn.note(b"awaiting_action", executor["target"]["function"])
            return None
        fallback = self._plan["fallback"]
        if fallback is not None:
            return StepResult(SUCCESS, fallback.encode())
        if last is None:
            reason = f"the circuit breakers of the plan {self._name!r} are open"
            return StepResult(FAILURE, reason.encode(), is_error=True)
        return last._replace(outcome=FAILURE)

    def _give_up(self, way: ExecutorPlanState, kind: bytes, *, has_failed: bool) -> None:
        plan = self._plan
        self._turn.note(kind, plan["executors"][way.order.pop(0)]["name"])
        way.tries = way.first_ms = 0
        if has_failed and plan["falls_early"]:
            way.order.clear()

    def _prefer_one_with_room(self, way: ExecutorPlanState) -> bool:
        """Puts the next executor first that can take a call now, if there is one."""
        for at, place in enumerate(way.order):
            gauge = self._gauges[place]
            if not gauge.is_open(self._now_ms) and not gauge.delay_ms(self._now_ms):
                way.order.insert(0, way.order.pop(at))
                return True
        return False

    def _order(self) -> list[int]:
        order, selection = list(range(len(self._gauges))), self._plan["selection"]
        if selection == "round-robin":
            calls = self._turn.loaded.calls
            first = calls[self._name] = (calls.get(self._name, -1) + 1) % len(order)
            return order[first:] + order[:first]
        if selection == "random":
            self._turn.world.chance.shuffle(order)
        elif selection == "health-weighted":
            order.sort(key=lambda place: -self._gauges[place].score(self._now_ms))
        return order

    def _key(self, cache: CacheSpec, data: bytes) -> bytes:
        """Empty if the input lacks a part of the key: such inputs must not share a result."""
        turn = self._turn
        owner = (turn.world.namespace, turn.task.function, turn.loaded.stamp, self._name)
        digest = blake2b(repr(owner).encode(), digest_size=16)
        document = decoded(data) if any(path[2:] for path in cache["key"]) else None
        for path in cache["key"]:
            value = follow(document, path[2:])
            if path[2:] and value is None:
                return b""
            part = encoded(value) if path[2:] else data
            digest.update(b"%d:%b" % (len(part), part))
        return digest.digest()

    async def _cached(self, cache: CacheSpec, key: bytes) -> bytes | None:
        results = self._turn.memory.results
        found = results.get(key)
        if found is None or not 0 <= self._now_ms - found.at_ms < cache["ttl_ms"]:
            results.drop(key)
            return None
        if cache["events"]:
            end = await self._turn.world.quiet_until(cache["events"], found.position)
            if end is None:
                results.drop(key)
                return None
            results.put(key, found._replace(position=end), len(found.output))
        return found.output


def _has_failed(plan: ExecutorPlan, result: StepResult) -> bool:
    return is_failure(result) or result.outcome == TIMEOUT or _is_among(result, plan["retryable"])


def _is_among(result: StepResult, codes: list[str]) -> bool:
    """Whether a code is the outcome, or stands in the text of a failure."""
    if result.outcome in codes:
        return True
    return is_failure(result) and any(code.encode() in result.output for code in codes)
