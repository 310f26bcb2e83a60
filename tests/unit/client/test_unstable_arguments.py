"""`flo.testing` warns of arguments that differ between replays."""

from itertools import count

import pytest

import flo.testing
from flo import App, Context, ValidationError

numbers = count()


async def charge(order: str, request: int) -> int:
    return request


def checkout_of(*, edition=2, waits=False, fails=False, **settings):
    async def checkout(ctx: Context) -> None:
        ctx.compensate(print, "refund")
        await ctx.step(charge, "order", next(numbers))
        if waits:
            await ctx.sleep("1h")
        assert not fails

    return App(edition=edition).function(attempts=1, **settings)(checkout)


@pytest.mark.parametrize("how", [{}, {"fails": True}, {"edition": 1, "waits": True}])
def test_it_warns_once(how):
    with pytest.warns(RuntimeWarning, match=r"checkout passes .*\(changed: request\)") as caught:
        flo.testing.record(checkout_of(**how), replay="waits" not in how)
    assert [each.filename for each in caught] == [__file__]


async def test_a_child_is_checked_too():
    child = checkout_of()

    @App(edition=2).function
    async def parent(ctx: Context) -> None:
        await ctx.map(child, [None, None])

    with pytest.warns(RuntimeWarning, match="checkout passes") as caught:
        await flo.testing.run(parent, replay=True)
    assert len(caught) == 1


def test_a_blocked_run_names_the_argument():
    with pytest.raises(ValidationError, match=r"would be blocked.*\(changed: request\)"):
        flo.testing.run(checkout_of(waits=True))


@pytest.mark.filterwarnings("error")
def test_only_replays_that_were_asked_for_are_added():
    flo.testing.run(checkout_of())
    flo.testing.run(checkout_of(waits=True, compare_arguments=False), replay=True)


@pytest.mark.filterwarnings("error")
def test_the_last_replay_repeats_no_step_no_post_and_no_code_behind_them():
    done, outbox = [], []

    @App(edition=2).function
    def steady(ctx: Context) -> None:
        ctx.outbox.kv.put("key", b"1")
        for _ in range(250):
            ctx.step(done.append, (ctx.random.random(), ctx.now()))
        done.append("end")

    flo.testing.run(steady, outbox=outbox, replay=True)
    assert (len(done), len(outbox)) == (251, 1)
