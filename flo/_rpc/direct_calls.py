"""Makes the first attempt of a blocking call in its caller's thread.

That thread starts the asynchronous method, which ends without suspending if the response is prompt
and final. Otherwise the method suspends in `move_to_loop`, and the client's event loop resumes it.
So retries, deadlines and outcomes exist only in `RpcCaller`.
"""

import asyncio
from time import monotonic
from typing import Final, cast

from flo._rpc import errors as failures
from flo._rpc.call import Call
from flo._rpc.caller import RpcCaller, move_to_loop
from flo._rpc.connection import Connection
from flo._rpc.direct_pool import DirectPool
from flo._rpc.direct_socket import DirectSocket
from flo._rpc.identity import ClusterPinningConnector
from flo._rpc.router import Router
from flo._rpc.transport import Channel, ChannelLost, DeadlineExpired, Reply
from flo._util.tasks import TaskOwner
from flo.exceptions import NotConnectedError
from flo.wire.messages.core import Result
from flo.wire.messages.deliveries import TAKES
from flo.wire.status import Reason, Refusal

PATIENCE_S = 0.05
"""After this time the event loop waits for the response, and looks for a failed node."""

_FAILED: Final = (Refusal, ChannelLost, DeadlineExpired)


class DirectCaller:
    def __init__(
        self, caller: RpcCaller, router: Router, pin: ClusterPinningConnector, tasks: TaskOwner
    ) -> None:
        self._caller = caller
        self._router = router
        self._pin = pin
        self._tasks = tasks
        self._pools: dict[Channel | None, DirectPool] = {}

    @property
    def in_flight(self) -> int:
        return sum(pool.busy for pool in list(self._pools.values()))

    async def run(self, call: Call) -> Result:
        """The call's deadline is a time of `monotonic`."""
        # Only the main connection gives back messages whose caller has gone.
        if call.wait_s or type(call.body) in TAKES:
            await self._move(call)
            return await self._caller.run(call)
        partition = call.partition
        session = self._caller.sessions.current(partition) if call.is_write else None
        channel = self._router.chosen(partition)
        pool = self._pools.get(channel)
        is_ready = (session is not None or not call.is_write) and call.scope.ended is None
        if pool is None or not is_ready or (direct := pool.take()) is None:
            return await self._run_in_loop(call, channel)
        if session is None:
            return await self._attempt(call, pool, direct)
        has_left = False
        try:
            call.enter(session)
            try:
                return await self._attempt(call, pool, direct)
            finally:
                call.leave()
                has_left = True
        finally:
            if not has_left:  # Ctrl-C came within the session's code, so its floor may be stuck.
                self._caller.sessions.discard(cast(int, partition), session)

    async def _attempt(self, call: Call, pool: DirectPool, direct: DirectSocket) -> Result:
        reply: Reply | None = None
        try:
            if direct.send(call.body, call.context(call.budget_s)):
                call.attempts, call.channel = 1, pool.channel
                direct.used_at = began = call.deadline - call.budget_s
                reply = direct.wait(min(call.deadline, began + PATIENCE_S))
                if reply is not None and not isinstance(reply, _FAILED):
                    return reply
                if isinstance(reply, Refusal) and _is_final(reply):
                    raise failures.refusal_error(call, reply)
            await self._move(call)
            if reply is None and call.attempts:
                reply = await self._late_reply(call, pool, direct)
        finally:
            pool.put_back(direct)
        return await self._caller.resume(call, reply)

    async def _move(self, call: Call) -> None:
        try:
            await move_to_loop()
        except NotConnectedError as closed:
            call.may_have_run = call.attempts > 0
            raise failures.ended_error(call, ChannelLost(NotConnectedError, str(closed))) from None
        call.deadline += self._caller.home.loop.time() - monotonic()

    async def _run_in_loop(self, call: Call, channel: Channel | None) -> Result:
        """For a call that lacks a socket."""
        await self._move(call)
        identity, tasks = self._pin.identity, self._tasks
        if isinstance(channel, Connection) and channel.dial and identity and tasks.is_open:
            if channel not in self._pools:
                pool = self._pools[channel] = DirectPool(channel, identity, tasks)
                running = tasks.spawn(pool.run(), f"flo direct sockets {channel.endpoint}")
                running.add_done_callback(lambda _: self._pools.pop(channel))
            self._pools[channel].note_miss()
        return await self._caller.run(call)

    async def _late_reply(self, call: Call, pool: DirectPool, direct: DirectSocket) -> Reply:
        loop = asyncio.get_running_loop()
        reply: asyncio.Future[Reply] = loop.create_future()

        def settle(found: Reply | None) -> None:
            if found is not None and not reply.done():
                reply.set_result(found)

        async def watch() -> None:
            settle(await pool.wait_lost(direct))

        if (arrived := direct.read()) is not None:
            return arrived
        loop.add_reader(direct.descriptor, lambda: settle(direct.read()))
        watching = loop.create_task(watch())
        try:
            return await self._caller.await_reply(call, reply)
        finally:
            watching.cancel()
            loop.remove_reader(direct.descriptor)


def _is_final(refusal: Refusal) -> bool:
    return refusal.reason is not Reason.SESSION_UNKNOWN and not failures.may_try_again(refusal)
