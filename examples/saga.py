"""A trip of three bookings. When one fails permanently, those before it are cancelled.

Prints:

    booked: flight
    booked: hotel
    cancelled: hotel
    cancelled: flight
    the trip has failed: StepError: book failed: NonRetryableError: no car is left
"""

import asyncio
import logging
import sys

from flo import App, Context, FloClient, NonRetryableError, RunFailedError

app = App("travel", edition=2)


async def book(part: str) -> str:
    if part == "car":
        raise NonRetryableError("no car is left")
    print("booked:", part)
    return part


async def cancel(booking: str | None, _part: str) -> None:
    if booking is not None:  # Else a real agency is asked by `current_run().idempotency_key`.
        print("cancelled:", booking)


@app.function
async def trip(ctx: Context, parts: list[str]) -> None:
    for part in parts:
        await ctx.options(undo=cancel).step(book, part)


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    # A worker logs each failure with its traceback, and the one here is meant.
    logging.getLogger("flo.worker").setLevel(logging.CRITICAL)
    async with FloClient(endpoints, namespace="example-saga") as client:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            try:
                await client.call(trip, ["flight", "hotel", "car"])
            except RunFailedError as failure:
                print("the trip has failed:", failure.error)
        await working


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
