"""The helpers with the real frameworks."""

import subprocess
import sys
from typing import Annotated

import httpx
import pytest

from flo.jobs import Runtime, define_jobs, job
from flo.jobs.web import FlaskJobs, JobsMiddleware, jobs_dependency, with_jobs

DJANGO = """
import asyncio, sys
import django, redis
from django.conf import settings
from django.http import HttpResponse
from django.test import AsyncClient, Client
from django.urls import path
from flo.jobs import define_jobs, job, redis_driver
from flo.jobs.web import django_jobs

driver = redis_driver(redis.Redis("127.0.0.1", int(sys.argv[1]), db=2), prefix=sys.argv[2])
flowli = define_jobs([job("a", input=int, handler=print)], driver=driver)
middleware = django_jobs(flowli, key="everywhere")

@django_jobs(flowli)
def blocking(request, n):
    assert request.everywhere is flowli
    return HttpResponse(request.flowli.sync.a.enqueue(n).state)

@django_jobs(flowli)
async def awaiting(request, n):
    return HttpResponse((await request.flowli.a.enqueue(n)).state)

urlpatterns = [path("b/<int:n>", blocking), path("a/<int:n>", awaiting)]
settings.configure(ROOT_URLCONF="__main__", MIDDLEWARE=["__main__.middleware"])
django.setup()
for url in ("/b/1", "/a/2"):
    assert Client().get(url).content == asyncio.run(AsyncClient().get(url)).content == b"queued"
"""


@pytest.fixture
def setup():
    return "redis blocking"


@pytest.fixture
def flowli(driver):
    return define_jobs([job("a", input=int, handler=lambda _: None)], driver=driver)


def inputs(records):
    return sorted(each.input for each in records)


async def visit(app, *paths):
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app") as web:
        return [(await web.get(path)).json() for path in paths]


@pytest.mark.parametrize("setup", ["redis async", "redis blocking"])
async def test_starlette(flowli):
    from starlette.applications import Starlette
    from starlette.responses import JSONResponse
    from starlette.routing import Route

    def blocking(request):
        return JSONResponse(request.state.jobs.sync.a.enqueue(1).state)

    @with_jobs(flowli)
    async def wrapped(request, flowli):
        return JSONResponse((await flowli.a.enqueue(2)).state)

    app = Starlette(routes=[Route("/b", blocking), Route("/w", wrapped)])
    app.add_middleware(JobsMiddleware, flowli=flowli, key="jobs")
    assert await visit(app, "/b", "/w") == ["queued"] * 2
    assert inputs(await flowli.inspect.get_jobs_by_state("queued")) == [1, 2]


@pytest.mark.parametrize("setup", ["redis async"])
async def test_fastapi(flowli):
    from fastapi import Depends, FastAPI

    app = FastAPI()

    @app.get("/b/{n}")
    def blocking(n: int, jobs: Annotated[Runtime, Depends(jobs_dependency(flowli))]):
        return jobs.sync.a.enqueue(n).state

    @app.get("/w/{n}")
    @with_jobs(flowli)
    async def wrapped(n: int, flowli: Runtime):
        return (await flowli.a.enqueue(n)).state

    assert await visit(app, "/b/1", "/w/2") == ["queued"] * 2
    assert inputs(await flowli.inspect.get_jobs_by_state("queued")) == [1, 2]


def test_flask(flowli):
    from flask import Flask, g

    app = Flask("shop")
    FlaskJobs(flowli).init_app(app)

    @app.get("/<int:n>")
    @with_jobs(flowli, key="jobs")
    def view(n, jobs):
        return [g.flowli.sync.a.enqueue(n).id, jobs.sync.a.schedule("0 0 * * *", n).key]

    job_id, key = app.test_client().get("/7").json
    inspect = app.extensions["flowli"].sync.inspect
    assert (
        inputs([inspect.get_job(job_id), inspect.get_schedule(key), *inspect.get_schedules()])
        == [7] * 3
    )
    assert inspect.get_queue_counts() == (1, 0, 0, 0, 1)


def test_django(flowli, port, prefix):
    """In another process, since its settings are global."""
    subprocess.run([sys.executable, "-c", DJANGO, str(port), prefix], check=True)
    assert inputs(flowli.sync.inspect.get_jobs_by_state("queued")) == [1, 1, 2, 2]


def test_importing_loads_no_framework_and_no_client():
    code = "import sys, flo.jobs.web; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert {"redis", "pydantic", "starlette", "fastapi", "flask", "django"}.isdisjoint(loaded)
