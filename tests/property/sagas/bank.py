"""A bank that charges once for each idempotency key. A refund does nothing before its charge."""

import asyncio

from flo import NonRetryableError, current_run


class Bank:
    def __init__(self):
        self.standing = {}
        """The label of each charge that was not refunded, by its key."""
        self.refunded = set()
        self.breaches = []
        self.log = []
        self.refuses_refunds = False

    def charge(self, label: str) -> str:
        return self._land(current_run().idempotency_key, label)

    async def request(self, label: str, seconds: float) -> str:
        """The charge lands even if its caller stops waiting."""
        key = current_run().idempotency_key
        asyncio.get_running_loop().call_later(seconds, self._land, key, label)
        await asyncio.sleep(seconds + 0.001)
        return key

    async def transaction(self, label: str, seconds: float) -> str:
        """The charge lands halfway, unless it is cancelled before."""
        await asyncio.sleep(seconds / 2)
        key = self.charge(label)
        await asyncio.sleep(seconds / 2)
        return key

    async def flaky(self, label: str, seconds: float) -> str:
        if current_run().attempt == 1:
            raise ConnectionError
        return await self.transaction(label, seconds)

    async def lose_reply(self, label: str) -> str:
        key = self.charge(label)
        if current_run().attempt == 1:
            raise ConnectionError
        return key

    async def decline(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        raise NonRetryableError("declined")

    async def refund_key(self, receipt=None, *_arguments):
        key = current_run().idempotency_key
        if receipt not in (None, key):
            self.breaches.append("an undo has got the result of another step")
        await self.refund_receipt(key)

    async def refund_receipt(self, receipt):
        await self._refund([receipt] if receipt in self.standing else [])

    async def refund_label(self, *arguments):
        """Also the charges of a child, whose labels begin with that of its call."""
        await self._refund(
            [key for key, it in self.standing.items() if it.startswith(arguments[-1])]
        )

    def _land(self, key, label):
        self.log.append((round(asyncio.get_running_loop().time(), 3), "charge", label, key))
        if key in self.refunded:
            self.breaches.append("a charge has the key of a refunded one")
        else:
            self.standing[key] = label
        return key

    async def _refund(self, keys):
        if self.refuses_refunds:
            raise NonRetryableError("the bank is closed")
        self.log.append((round(asyncio.get_running_loop().time(), 3), "refund", keys))
        for key in keys:
            del self.standing[key]
            self.refunded.add(key)
        await asyncio.sleep(0.1)
