"""A report that is due each night at 2:30 in Berlin: as a function, and as the workflow of
nightly_report.yaml. The program runs each once now, and then removes both schedules.

Prints:

    @workflow/nightly-report: 30 2 * * * in Europe/Berlin
      run now: mailed a total of 355 to sales@example.com
    nightly_report: 30 2 * * * in Europe/Berlin
      run now: mailed a total of 355 to sales@example.com
    schedules left: 0
"""

import asyncio
import sys
from dataclasses import dataclass
from pathlib import Path

from flo import App, Context, FloClient

DEFINITION = Path(__file__).with_suffix(".yaml").read_text()
SALES = (100, 250, 5)

app = App("reports", edition=2)


@dataclass
class Report:
    to: str
    total: int


@app.function
async def add_up_sales() -> int:
    return sum(SALES)


@app.function
async def send_report(report: Report) -> str:
    return f"mailed a total of {report.total} to {report.to}"


# It runs once also in the nights in which Berlin's clocks skip 2:30, or show it twice.
@app.function(every="30 2 * * *", timezone="Europe/Berlin")
async def nightly_report(ctx: Context) -> str:
    total = await ctx.call(add_up_sales)
    return await ctx.call(send_report, Report("sales@example.com", total))


async def run_now(client: FloClient) -> None:
    for schedule in await client.schedules.list():
        print(f"{schedule.function}: {schedule.cron} in {schedule.timezone}")
        run = await client.schedules.run(schedule.function)
        print("  run now:", await run.result(timeout="1m"))


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    async with FloClient(endpoints, namespace="example-nightly-report") as client:
        try:
            await client.workflow.create("nightly-report", DEFINITION)
            async with client.new_worker(app) as worker:
                await worker.announce()  # This sets the function's schedule.
                working = asyncio.create_task(worker.start())
                await run_now(client)
            await working
        finally:
            # The cluster keeps a schedule, and starts its runs, also when no worker is there.
            for schedule in await client.schedules.list():
                await client.schedules.delete(schedule.function)
        print("schedules left:", len(await client.schedules.list()))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
