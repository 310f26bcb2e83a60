"""Types: misuse that a checker must find, and use that it must let pass."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.integration import short_forms
from tests.integration.kit import blocking_source

ROOT = Path(__file__).parents[2]

# Each line that must not type-check ends with the code of mypy's complaint. All others must.
SNIPPET = """
from flo import (
    CallFinished, ClientEvent, ClientHealth, ConnectFailed, FloClient, FloError, GetOptions,
    GetResult, PutOptions, RetryPolicy, ServerError,
)
from flo import App, Context, Function, StepError
from flo.jobs import define_jobs, job
from flo.sync import Context as BlockingContext
from typing import assert_type


def observe(event: ClientEvent) -> None:
    if isinstance(event, CallFinished):
        print(event.operation.upper(), event.duration_ms + 1, event.error)
        event.attempts = 2  # E: misc
    elif isinstance(event, ConnectFailed):
        print(event.cause.upper())
        print(event.attempts)  # E: attr-defined


def observe_text(event: str) -> None: ...


async def use(client: FloClient) -> None:
    found: GetResult | None = await client.kv.get("key", GetOptions(wait_ms=5), timeout_ms=0.5)
    print(found.value)  # E: union-attr
    if found is not None:
        print(found.value.decode(), found.version + 1)
    await client.kv.put("key", bytearray(b"value"), PutOptions(ttl_ms=1))
    await client.kv.put("key", "value")
    await client.kv.put("key", 5, ttl="1h", cas_version="1")  # E: arg-type
    await client.kv.put(5, b"value")  # E: arg-type
    await client.kv.put("key", b"value", GetOptions())  # E: arg-type
    await client.kv.put("key", b"value", ttl_ms=5)  # E: call-arg
    await client.kv.put("key")  # E: call-arg
    await client.kv.get("key", None, 5)  # E: call-arg
    await client.kv.mget([b"a", "b"])
    await client.kv.mget([1])  # E: list-item
    await client.kv.incr("key", "5")  # E: arg-type
    await client.kv.expire("key")  # E: call-arg
    deleted: str = await client.kv.delete("key")  # E: assignment
    PutOptions(condition="if_absent")  # E: arg-type
    FloClient()  # E: call-arg
    FloClient("h:1", "shop")  # E: call-arg
    FloClient("h:1", observer=observe, tracing=True, retry=RetryPolicy(max_attempts=2))
    FloClient("h:1", observer=observe_text)  # E: arg-type
    FloClient("h:1", tracing="yes")  # E: arg-type
    health: ClientHealth = client.health()
    health.calls_in_flight = 0  # E: misc
    rtt: str = await client.ping()  # E: assignment
    await client.ping(node=9000)  # E: arg-type
    print(deleted, rtt)


def facts(error: FloError, refused: ServerError) -> str:
    if error.outcome == "maybe":  # E: comparison-overlap
        return ""
    error.outcome = "applied"  # E: assignment
    print(refused.reason.name, refused.ran.name, refused.status_code.message())
    return error.code


@job("count")
async def count(text: str) -> int:
    return len(text)


@job("tidy")
def tidy() -> bytes:
    return b""


def look_up(number: int, ctx: FloClient, meta: str | None) -> str:
    return ""


async def use_jobs(client: FloClient) -> None:
    look = job.with_context(FloClient)("look", handler=look_up)
    job.with_context(str)("look", handler=look_up)  # E: arg-type
    define_jobs.with_context(str)([look], context="")  # E: list-item
    define_jobs.with_context(FloClient)([look], context="")  # E: arg-type
    flowli = define_jobs.with_context(FloClient)([count, look, tidy], context=client)
    assert_type(await flowli[count].run("a"), int)
    assert_type(flowli.sync[count].run("a"), int)
    assert_type(await flowli[look].run(1), str)
    assert_type(await flowli[tidy].run(), bytes)
    await flowli[count].enqueue(5)  # E: arg-type
    flowli.sync[look].delay("1m", "5")  # E: arg-type


app = App(edition=2)


@app.function
async def double(number: int = 1) -> int:
    return 2 * number


@app.function(attempts=2)
def length(text: str) -> int:
    return len(text)


@app.function
async def nothing() -> str:
    return ""


@app.function
def blocking(ctx: BlockingContext, text: str) -> int:
    return ctx.step(length, text)


@app.function
async def durable(ctx: Context, text: str) -> str:
    assert_type(await ctx.step(double, 2), int)
    assert_type(await ctx.step(length, text), int)
    assert_type(await ctx.call(blocking, text), int)
    assert_type(await durable(ctx, text=text), str)
    await durable(ctx, 5)  # E: arg-type
    return text


async def use_functions(client: FloClient, error: StepError) -> Function[int, int]:
    assert_type(await double(2) + await double(number=2) + await double(), int)
    assert_type(length("a"), int)
    assert_type(await nothing(), str)
    assert_type(await client.call(durable, "a"), str)
    assert_type(error.error_type, str | None)
    await double("2")  # E: arg-type
    length(words="a")  # E: call-arg
    await nothing(1)  # E: call-arg
    await client.start(length, 5)  # E: misc
    return double
"""


def test_misuse_does_not_type_check(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(SNIPPET)
    programs = [program, tmp_path / "async_program.py", tmp_path / "blocking_program.py"]
    shutil.copy(short_forms.__file__, programs[1])
    programs[2].write_text(blocking_source(short_forms))
    cache = tmp_path / "cache"
    # With the project's options, which are strict, mypy can use what `make check` has found.
    if (ROOT / ".mypy_cache").is_dir():
        shutil.copytree(ROOT / ".mypy_cache", cache)
    ran = subprocess.run(
        [sys.executable, "-m", "mypy", "--cache-dir", str(cache), *programs],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    complaint = re.compile(r"program\.py:(\d+): error: .*\[([\w-]+)\]$", re.MULTILINE)
    found = {(int(number), code) for number, code in complaint.findall(ran.stdout)}
    expected = {
        (number, line.rpartition("# E: ")[2])
        for number, line in enumerate(SNIPPET.splitlines(), start=1)
        if "# E: " in line
    }
    assert found == expected, ran.stdout + ran.stderr
