"""`flo.testing.record`, and mocked calls."""

from dataclasses import dataclass

import pytest

from flo import App, Context
from flo.testing import RecordedStep, record, run

app = App(edition=2)


@dataclass
class Parcel:
    label: str


async def price(order: int) -> int:
    raise NotImplementedError


@app.function(name="price")
async def taxed(amount: int) -> int:
    raise NotImplementedError


@app.function
async def ship(ctx: Context, order: int) -> Parcel:
    amount = await ctx.call(taxed, await ctx.step(price, order))
    ctx.compensate(print, "refund")
    await ctx.sleep("365d")
    scans = [await ctx.wait_for("scanned", str, timeout="1d") for _ in range(2)]
    await ctx.start("mail", amount)
    return Parcel(" ".join(scans))


SCANS = [("scanned", "a"), ("scanned", "b")]


def test_a_record_has_the_steps_in_order():
    mails = []
    calls = {taxed: lambda amount: 2 * amount, "mail": mails.append}
    ended = record(ship, 7, steps={price: 5}, calls=calls, events=SCANS)
    assert (ended.status, ended.output, ended.error) == ("completed", Parcel("a b"), None)
    assert ended.steps == [
        RecordedStep("price", "step", "done", 5),
        RecordedStep("price", "call", "done", 10),
        RecordedStep("sleep", "sleep", "elapsed"),
        RecordedStep("scanned", "event", "done", "a"),
        RecordedStep("scanned", "event", "done", "b"),
    ]
    assert (ended.output_of("price"), ended.compensations, mails) == (5, [], [10])
    with pytest.raises(KeyError, match=r"no step 'pack' among \['price'"):
        ended.output_of("pack")


async def test_a_record_of_a_failed_run_has_its_error_and_undos():
    undone = []
    ended = await record(ship, 7, steps={price: 5, print: undone.append})
    assert (ended.status, ended.output) == ("failed", None)
    assert ended.error.startswith("WaitTimeoutError: scanned failed")
    assert (ended.compensations, undone) == (["print"], ["refund"])


def test_a_call_by_name_needs_a_mock():
    @App(edition=2).function
    async def caller(ctx: Context) -> int:
        return await ctx.call("other")

    assert (
        "'other' is called by name, so the test cannot run it: pass its result in calls="
        in record(caller).error
    )
    assert run(caller, calls={"other": 1}) == run(caller, steps={"other": 1}) == 1
