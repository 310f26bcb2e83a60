"""Those who make events: writers of entities, a provider of webhooks, and reviewers of runs."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Any

import httpx
from ironflow import IronflowError
from ironflow.rpc import v1

from bench.chaos.histories.explain import Violation
from tests.chaos.ironflow_traffic import PATIENCE_S, Calls, Clerk, until
from tests.histories.sourcing import ANY_VERSION, ASKED, CHANGED, DECIDED, INJECTED, Append, Entry
from tests.ironflow.kit import ENDS, request

ACCOUNTS = ("ada", "bob", "cyd")
_PAUSE_S = 0.2
_POST_S = 10
_AGAIN = 0.25
"""How often an acknowledged append is sent again."""


class Traffic(Clerk):
    def __init__(self, calls: Calls, urls: Sequence[str]) -> None:
        super().__init__(calls)
        self._urls, self._rng = urls, calls.rng
        self.appends: list[Append] = []
        self.latest = Entry("", "", "")
        """Of all acknowledged appends, the last in the log."""
        self.webhooks: dict[str, list[str]] = {}
        """The events with which the posts of each delivery were answered."""
        self.paused: list[tuple[float, float]] = []
        self.counts: Counter[str] = Counter()
        self.is_closing = False

    @property
    def total(self) -> int:
        return len(self.appends)

    async def more(self) -> None:
        enough = self.total + 5
        await until("appends go on", lambda: self.total >= enough)

    async def write(self, writer: str, *, expects: bool) -> None:
        """It expects the version that it has last heard of, which others have often passed."""
        known = dict.fromkeys(ACCOUNTS, 0)
        for number in count():
            if self.is_closing:
                return
            account, key = self._rng.choice(ACCOUNTS), f"{writer}-{number}"
            append = await self._insist(account, key, known[account] if expects else ANY_VERSION)
            self.appends.append(append)
            self.latest = max(self.latest, append.told, key=lambda each: each.sequence)
            known[account] = append.told.version
            if self._rng.random() < _AGAIN:
                again = await self._insist(account, key, append.expected[-1])
                if again.told._replace(sequence=0) != append.told._replace(sequence=0):
                    raise Violation(f"the key of {append.told} has made {again.told}")
                self.counts["repeated"] += 1
            await asyncio.sleep(self._rng.uniform(0, 3 * _PAUSE_S))

    async def _insist(self, account: str, key: str, version: int) -> Append:
        unknown: list[int] = []
        fields = {"entity_id": account, "entity_type": "account", "event_name": CHANGED}
        fields |= {"data": {"account": account, "key": key}, "idempotency_key": key}
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            given = request(v1.AppendEventRequest, expected_version=version, **fields)
            try:
                done = await self._rng.choice(self._calls.rpcs).streams.append_event(given)
            except IronflowError as error:
                if error.code == "aborted" and version != ANY_VERSION:
                    self.counts["conflicts"] += 1
                    version = await self._version(account)
                    continue
                self._calls.excuse(error)
                unknown.append(version)
                await asyncio.sleep(_PAUSE_S)
            else:
                self.counts["unknown"] += bool(unknown)
                told = done.event_id, CHANGED, key, account, done.entity_version, done.sequence
                return Append(Entry(*told), [*unknown, version])
        raise AssertionError(f"the append {key} is not acknowledged")

    async def _version(self, account: str) -> int:
        given = v1.GetStreamInfoRequest(entity_id=account)
        return (await self._calls.rpc(lambda rpc: rpc.streams.get_info(given))).version

    async def entity(self, account: str) -> list[Entry]:
        given = v1.ReadStreamRequest(entity_id=account)
        events = (await self._calls.rpc(lambda rpc: rpc.streams.read_stream(given))).events
        return [
            Entry(each.id, each.name, each.data.to_python()["key"], account, each.entity_version)
            for each in events
        ]

    async def provide(self, source: Any) -> None:
        """Posts each delivery twice at once, and then the one before it again."""
        path = f"/api/v1/webhooks/{source.id}?token={source.ingest_token}"
        async with httpx.AsyncClient(timeout=_POST_S, trust_env=False) as http:
            for number in count():
                if self.is_closing:
                    return
                await asyncio.gather(*(self._post(http, path, number) for _ in range(2)))
                await self._post(http, path, max(0, number - 1))
                await asyncio.sleep(self._rng.uniform(0, 5 * _PAUSE_S))

    async def _post(self, http: httpx.AsyncClient, path: str, number: int) -> None:
        key, account = f"delivery-{number}", ACCOUNTS[number % len(ACCOUNTS)]
        body = {"id": key, "type": "paid", "key": key, "account": account}

        async def post() -> str:
            try:
                answer = await http.post(self._rng.choice(self._urls) + path, json=body)
            except httpx.TransportError as error:
                raise IronflowError(repr(error)) from error
            if answer.status_code in (429, 503, 504):
                raise IronflowError(answer.text, code="unavailable")
            return answer.raise_for_status().json()["event_id"]

        event = await self._calls.insist(post)
        self.webhooks.setdefault(key, []).append(event)

    async def review(self, key: str, meanwhile: Callable[[], Awaitable[None]]) -> None:
        """Pauses a run that waits, injects an output, ends the wait, and resumes it later."""
        (run,) = (await self._emit(ASKED, key, {"key": key})).run_ids
        await self._run(run)
        await self._waits(run, "decision")
        await self._calls.rpc(lambda rpc: rpc.runs.pause(v1.PauseRunRequest(run_id=run)))
        output, since = json.dumps(INJECTED).encode(), time.monotonic()
        given = v1.InjectStepOutputRequest(run_id=run, step_id=f"{run}:work:0", new_output=output)
        await self._calls.rpc(lambda rpc: rpc.runs.inject_step_output(given))
        await self._emit(DECIDED, key, {"key": key})
        await meanwhile()
        if (found := await self._run(run))["status"] != "paused":
            raise Violation(f"a paused run has gone on: {found}")
        self.paused.append((since, time.monotonic()))
        await self._resume(run)

    async def _resume(self, run: str) -> None:
        """An attempt without a response may have resumed it, and a late one may pause it again."""
        deadline = time.monotonic() + PATIENCE_S
        while (status := (await self._run(run))["status"]) not in ENDS:
            assert time.monotonic() < deadline, f"the resumed run {run} is {status}"
            if status == "paused":
                try:
                    rpc = self._rng.choice(self._calls.rpcs)
                    await rpc.runs.resume(v1.ResumeRunRequest(run_id=run))
                except IronflowError as error:
                    if error.code != "failed_precondition":
                        self._calls.excuse(error)
            await asyncio.sleep(_PAUSE_S)
