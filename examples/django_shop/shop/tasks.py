"""`flo worker` imports this module, because `shop` is an installed app."""

import django

from flo import Context
from shop.background import app
from shop.models import Progress

if django.VERSION >= (6,):
    from django.tasks import task
else:
    from django_tasks import task


@task
def send_receipt(order_id):
    Progress.objects.get_or_create(order_id=order_id, what="receipt")


@app.function
async def fulfil(ctx: Context, order_id: int) -> None:
    await ctx.step(charge, order_id)
    await ctx.sleep("1s")
    await ctx.step(ship, order_id)


def charge(order_id: int) -> None:
    Progress.objects.get_or_create(order_id=order_id, what="charged")


async def ship(order_id: int) -> None:
    await Progress.objects.aget_or_create(order_id=order_id, what="shipped")
