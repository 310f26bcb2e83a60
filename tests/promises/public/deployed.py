"""The app of `later_answers._deploys` after a deploy that has removed a step."""

import flo

app = flo.App(edition=2)


@app.function
async def ship(ctx: flo.Context) -> None:
    await ctx.receive("go")
