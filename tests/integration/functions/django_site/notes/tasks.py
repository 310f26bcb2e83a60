import django
from background import app, client
from django.db import models
from django.dispatch import receiver
from django.utils.safestring import mark_safe

from notes.models import Note

if django.VERSION >= (6,):
    from django.tasks import signals, task
else:
    from django_tasks import signals, task


class RefusedError(Exception):
    pass


class Status(models.TextChoices):
    PAID = "paid"
    MAIL = "mail"


class Level(models.IntegerChoices):
    GOLD = 3


RICH = [mark_safe("<b>"), Status.PAID, Level.GOLD, {7: (b"x",), Status.PAID: 1, None: 2}]


@app.function
def read(ids: list[int]) -> list[str]:
    return [Note.objects.get(pk=each).text for each in ids]


@task
def add(first, *, second):
    return (first + second,)


@task(takes_context=True)
async def count(context):
    if context.attempt == 1:
        raise OSError("once")
    return [context.attempt, context.task_result.id, await Note.objects.acount() >= 0]


@task
def describe(value, *, named):
    return [repr(value), repr(named), RICH]


@task
def refuse():
    raise RefusedError("never")


@task
def unstorable():
    return object()


@receiver([signals.task_started, signals.task_finished])
def record(sender, task_result, **_):
    client.stream.append(task_result.id, task_result.status)
