"""An order whose code a deploy edits."""

from flo import App, Context

done = []


async def charge(what: str) -> str:
    done.append(what)
    return what


def app_of(code, edition=2, **options):
    """Its function does `code`, and then waits for a message."""
    app = App("shop", edition=edition)

    @app.function(**options)
    async def order(ctx: Context) -> None:
        await code(ctx)
        await ctx.receive("go")

    return app


async def goods(ctx):
    await ctx.step(charge, "goods")


async def fee_and_goods(ctx):
    await ctx.step(charge, "fee")
    await goods(ctx)
