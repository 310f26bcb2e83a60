"""`python checks.py NAME...` runs these functions, each with a worker or beside `flo worker`."""

import asyncio
import sys
import threading
from datetime import timedelta

import django
import pytest
from asgiref.sync import sync_to_async
from background import client
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connection, transaction
from django.db.backends.signals import connection_created
from django.utils import timezone

import flo
from flo.django import start_on_commit
from flo.django.tasks import FloBackend
from tests.support.waiting import until_sync


def query(then_break):
    """Closing the connection below Django stands for a restart of the database."""
    with connection.cursor() as cursor:
        cursor.execute("select 1")
    if then_break:
        connection.connection.close()


def connections():
    app, opened, projected = flo.App(edition=2), [], []
    connection_created.connect(lambda connection, **_: opened.append(connection), weak=False)

    async def query_async(then_break):
        await sync_to_async(query)(then_break)

    async def steps(ctx, then_break):
        await ctx.step(query, then_break)
        await ctx.step(query_async, then_break)
        await ctx.step(lambda: query_async(then_break))

    @app.projection(on="queried")
    def project(event):
        query(True)
        projected.append(event.id)

    functions = [app.function(attempts=1)(each) for each in (query, query_async, steps)]
    with client.new_worker(app, concurrency=1) as worker:
        threading.Thread(target=worker.start, daemon=True).start()
        for function in functions * 3:
            client.call(function, True)
        for _ in range(5):
            client.emit("queried")
        until_sync(lambda: len(projected) == 5)
    assert len(opened) == 3 * 5 + 5
    until_sync(lambda: all(each.connection is None for each in opened))


def commits():
    from notes.models import Note
    from notes.tasks import read

    def started():
        return len(client.runs.list())

    call_command("migrate", run_syncdb=True, verbosity=0)
    with transaction.atomic():
        start_on_commit(client, read, [Note.objects.create(text="rolled back").pk])
        transaction.set_rollback(True)
    for wrong in ({"value": [Note()]}, {"value": [1], "priority": 256}):
        with transaction.atomic(), pytest.raises(flo.ValidationError):
            start_on_commit(client, read, **wrong)
    with transaction.atomic():
        ids = [Note.objects.create(text="kept").pk]
        start_on_commit(client, read, ids, key="kept")
        ids.clear()
        assert not started()
    assert (started(), Note.objects.count()) == (1, 1)
    assert client.call(read, [], key="kept") == ["kept"]
    start_on_commit(client, read, [])
    assert started() == 2


def finished(result):
    until_sync(lambda: result.refresh() or result.is_finished)
    return result


def statuses(result):
    return [each.payload.decode() for each in client.stream.read(result.id).records]


def tasks():
    from notes.tasks import RefusedError, add, count, refuse, unstorable

    result = add.enqueue(1, second=2)
    assert result.status == "READY"
    assert finished(result).return_value == [3]
    assert result.enqueued_at <= result.started_at <= result.finished_at
    assert (result.attempts, statuses(result)) == (1, ["RUNNING", "SUCCESSFUL"])
    assert add.get_result(result.id).kwargs == {"second": 2}

    result = finished(asyncio.run(count.aenqueue()))
    assert (result.return_value, result.errors) == ([2, result.id, True], [])
    assert statuses(result) == ["RUNNING", "RUNNING", "SUCCESSFUL"]

    result = finished(refuse.enqueue())
    assert (result.status, result.attempts, statuses(result)[-1]) == ("FAILED", 2, "FAILED")
    assert result.errors[0].exception_class is RefusedError
    assert "RefusedError: never" in result.errors[0].traceback

    result = finished(unstorable.enqueue())
    assert (result.status, result.attempts) == ("FAILED", 1)
    with pytest.raises(TypeError):
        add.enqueue(object(), second=1)


def task_values():
    from notes.tasks import RICH, Level, Status, describe

    plain = ["<b>", "paid", 3, {"7": ["x"], "paid": 1, "null": 2}]
    result = finished(describe.using(priority=Level.GOLD).enqueue(RICH, named=RICH))
    assert result.return_value == [repr(plain), repr(plain), plain]
    result = describe.using(queue_name=Status.MAIL).enqueue(1, named=2)
    assert client.runs.get(result.id).details().labels == ("mail=true",)
    with pytest.raises(ValueError, match="equal in JSON"):
        describe.enqueue({1: "a", "1": "b"}, named=None)


def task_options():
    from notes.tasks import add, read

    later = timezone.now() + timedelta(hours=1)
    task = add.using(priority=5, queue_name="mail", run_after=later)
    result = task.enqueue(1, second=2)
    run = client.runs.get(result.id)
    details = run.details()
    assert (details.status.state, details.status.priority) == ("delayed", 15)
    assert (details.status.function, details.labels) == ("notes.tasks.add", ("mail=true",))
    assert details.status.due_ms / 1000 == pytest.approx(later.timestamp(), abs=60)
    assert add.get_result(result.id).task == task
    run.cancel()
    assert finished(result).status == "FAILED"
    assert result.errors[0].exception_class is Exception

    for other in ("no id", client.start(read, []).id):
        with pytest.raises(Exception, match=other) as caught:
            add.get_result(other)
        assert caught.typename == "TaskResultDoesNotExist"
    for options in ({}, {"app": "background.client"}, {"app": "background.app", "retries": 1}):
        with pytest.raises(ImproperlyConfigured, match=r"TASKS\['other'\]"):
            FloBackend("other", {"OPTIONS": options}).validate_task(add)


django.setup()
for name in sys.argv[1:]:
    globals()[name]()
