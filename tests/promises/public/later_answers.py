"""Runs the commands that were added after the first release.

Old releases run this too, so what came after 0.12.0 stands behind `run.has`.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import flo
import flo.sync

WORKFLOW = """
kind: Workflow
name: review
version: "1"
start: {wait_for_signal: {type: verdict}, transitions: {success: flo.Completed}}
"""


def run_all(run):
    _primitives(run)
    with TemporaryDirectory(prefix="flo-list-") as directory:
        _files(run, Path(directory))
        _workflows(run, Path(directory))
    _actions(run)
    _functions(run)
    if run.has("run accept"):
        _deploys(run)
    _administration(run)


def _primitives(run):
    run("kv ttl", "n")
    run("kv watch", "j", "--limit", "1")
    run("kv get", "n", case="a counter")
    run("kv delete", "n", "j", case="several")
    run("queue delete", "q")
    run("stream groups", "s")
    run("stream group configure", "s", "g", "--max-deliver", "3")
    run("stream group dlq list", "s", "g")
    run("stream group dlq requeue", "s", "g", "--all")
    run("stream group dlq purge", "s", "g")
    run("namespace set", run.namespace, "--history-bytes", "0")
    run("namespace list")


def _actions(run):
    run("action register", "resize")
    run("action list")
    started = str(run("action invoke", "resize", "1").get("id"))
    run("action status", started)
    run("action runs", "resize")
    run("run cancel", started)
    run("action delete", "resize")


def _functions(run):
    app = flo.App()

    async def double(number: int) -> int:
        return 2 * number

    @app.function(on="placed")
    async def confirm(ctx: flo.Context, number: int) -> int:
        return await ctx.step(double, number)

    @app.function(every="0 0 29 2 *")
    async def report() -> None: ...

    app.projection(on="placed", initial=int, name="count")(lambda count, _: count + 1)

    with flo.sync.FloClient(run.endpoints, namespace=run.namespace) as client:
        worker = client.new_worker(app)
        worker.announce()
        started = str(run("run start", "confirm", "1").get("id"))
        run("run send", started, "note", "1")
        for verb in ("pause", "resume", "cancel", "retry"):
            run(f"run {verb}", started)
        run("event emit", "placed", "1")
        with ThreadPoolExecutor() as threads:
            working = threads.submit(worker.start)
            try:
                client.runs.get(started).result()
                client.projections.get("count", wait="30s")
            finally:
                worker.stop()
                working.result()
        client.worker.register("idle", ["confirm"])
    run("worker ls")
    run("worker drain", "idle")
    run("run show", started)
    run("run history", started)
    if run.has("run rollback"):
        run("run rollback", started)
    run("run ls", "confirm")
    if run.has("run delete"):
        run("run delete", "--state", "completed", "--dry-run")
    if run.has("run cancel --function"):
        for verb in ("cancel", "retry"):
            run(f"run {verb}", "--function", "confirm", "--dry-run", case="a filter")
    run("event ls")
    run("schedule ls")
    for verb in ("pause", "resume", "run", "delete"):
        run(f"schedule {verb}", "report")
    run("projection ls")
    for verb in ("get", "pause", "resume", "rebuild", "cancel", "delete"):
        run(f"projection {verb}", "count")
    if run.has("function ls"):
        run("function ls")
        run("function delete", "report")


def _deploys(run):
    before, target = flo.App(edition=2), f"{__package__}.deployed:app"

    async def pack() -> int:
        return 1

    @before.function
    async def ship(ctx: flo.Context) -> None:
        await ctx.step(pack)
        await ctx.receive("go")

    with flo.sync.FloClient(run.endpoints, namespace=run.namespace) as client:
        worker = client.new_worker(before)
        worker.announce()
        started = client.start(ship).id
        with ThreadPoolExecutor() as threads:
            working = threads.submit(worker.start)
            try:
                _until(lambda: run("run show", started, case="waiting")["state"] == "waiting")
            finally:
                worker.stop()
                working.result()
    run("run patch", started, "0", "2")
    run("worker check", target)
    with run.serving("worker start", target, "--namespace", run.namespace, stream="stderr"):
        run("run send", started, "go", "1")
        _until(lambda: run("run show", started, case="blocked")["blocked"])
    run("run accept", started, "0")
    run("run cancel", started)


def _until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, "the run has not reached its state"
        time.sleep(0.02)


def _workflows(run, directory):
    path = directory / "review.yaml"
    path.write_text(WORKFLOW)
    for verb in ("check", "create", "sync"):
        run(f"workflow {verb}", str(path))
    run("workflow check", "-", given=b"kind: Workflow", case="mistakes")
    for verb in ("definition", "disable", "enable"):
        run(f"workflow {verb}", "review")
    run("workflow list-definitions")
    for name in ("signalled", "cancelled"):
        run("workflow start", "review", "1", "--run-id", name)
    run("workflow signal", "signalled", "verdict", "1")
    run("workflow status", "signalled", "--wait")
    run("workflow history", "signalled")
    run("workflow cancel", "cancelled")
    run("workflow list-runs")


def _files(run, directory):
    export, backup = str(directory / "export.jsonl"), str(directory / "backup")
    run("export", export)
    run("import", export)
    for verb in ("create", "list", "check"):
        run(f"backup {verb}", backup)
    with run.serving("backup follow", str(directory / "followed")):
        pass
    run("backup forget")
    run("restore", backup, "--data-dir", str(directory / "restored"))


def _administration(run):
    run("secret set", "TOKEN", given=b"value")
    run("secret list")
    run("secret delete", "TOKEN")
    run("cluster upgrade")
    run("cluster set", "replication=2", "--dry-run")
    run("cluster drain", "3", "--dry-run")
    run("cluster rebalance", "--dry-run")
    run("cluster remove", "3", "--dry-run", case="too few nodes")
    for verb in ("freeze", "unfreeze", "compact", "verify"):
        if run.has(f"cluster {verb}"):
            run(f"cluster {verb}")
    for group in ("queue", "namespace"):
        if run.has(f"{group} limit"):
            run(f"{group} limit", "limited", "--max-bytes", "1GiB")
            run(f"{group} usage", "limited")
    run("cluster wait")
    run("doctor")
    del run.entries["doctor"]["exit_code"]  # A slow disk is a finding.
    run.namespace = None  # The key shall be valid in all.
    key = ("--key", str(run("key create", "ops", "--allow", "admin").get("key")))
    run("key create", "web", "--allow", "read", *key)
    run("key require", *key)
    run("key list", *key)
    run("key remove", "web", *key)
    run("audit", *key)
