"""The Python blocks of pages, and the examples of docstrings."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from secrets import token_hex

import cluster
import flo
import flo.sync
from cluster.engine.workflows.definition import check
from flo import pytest_plugin
from tests.docs.conftest import Site
from tests.docs.docstrings import Example
from tests.docs.execute import Code
from tests.docs.pages import ROOT, Block
from tests.support.ports import free_base_port


def run_program(block: Block, site: Site) -> None:
    """Runs it, and compares what it prints; one that begins with `# test_....py` with pytest."""
    text = site.translate_code(block.text)
    name = block.text.partition("\n")[0].removeprefix("# ")
    if name.startswith("test_") and name.endswith(".py"):
        _run_pytest(site.directory / name, text, site.environment())
    else:
        code = Code(text, filename=str(block.page), first_line=block.line)
        if "client" in code.wanted:
            asyncio.run(_with_client(code, site))
        else:
            run_apart(block, text, site)


def run_example(example: Example, site: Site) -> None:
    """Runs the example of a docstring.

    It may use the public names, `client`, which is connected, and `node`, which runs; also `app`
    and its function `greet`, which a worker serves; its projection `orders`, which has had no
    event; and the workflow `order` with its run `order-7`, which waits for the signal `approval`.
    """
    if "client.workflow." in example.text and "order" in example.text:
        _start_an_order(site)
    names: dict[str, object] = {"asyncio": asyncio, "cluster": cluster}
    names |= {name: getattr(flo, name) for name in flo.__all__}
    # No call resets an entity, and the examples of both clients use the same ids.
    text = site.translate_code(example.text).replace('"cart-', f'"cart-{token_hex(4)}-')
    code = Code(text, filename=str(example.path), first_line=example.line)
    edition = 2 if example.root == ROOT else 1  # Examples of releases keep the app they ran with.
    if example.path.is_relative_to(example.root / "flo" / "sync"):
        names["FloClient"] = flo.sync.FloClient
        with flo.sync.FloClient(site.endpoints) as client, _served(code, site, edition) as served:
            code.run(**names, **served, client=client)
    elif "client" in code.wanted:
        with _served(code, site, edition) as served:
            asyncio.run(_with_client(code, site, **names, **served))
    elif "node" in code.wanted:
        asyncio.run(_with_node(code, **names))
    else:
        code.run(**names)


def check_workflow(block: Block) -> None:
    """A part of a definition gets the required keys that it lacks."""
    required = {"kind": "Workflow", "name": "part", "version": "1", "start": "{sleep: 0}"}
    lacking = [f"{k}: {v}\n" for k, v in required.items() if f"\n{k}:" not in f"\n{block.text}"]
    assert check("".join([block.text, *lacking]).encode()) == []


def _start_an_order(site: Site) -> None:
    start = "{waitForSignal: {type: approval}, transitions: {success: flo.Completed}}"
    with flo.sync.FloClient(site.endpoints) as client:
        client.workflow.sync(f"kind: Workflow\nname: order\nversion: 1.0.0\nstart: {start}")
        if client.workflow.definitions().definitions[0].disabled:
            client.workflow.enable("order")
        client.workflow.start("order", options=flo.WorkflowStartOptions(run_id="order-7"))


@contextmanager
def _served(code: Code, site: Site, edition: int) -> Iterator[dict[str, object]]:
    app = flo.App(edition=edition)

    @app.function
    async def greet(name: str) -> str:
        return f"Hello, {name}"

    if "orders" in code.wanted:
        orders = app.projection(on="order.counted", initial=int, name="orders")(lambda n, _: n + 1)
        with flo.sync.FloClient(site.endpoints) as client:
            client.projections.delete(orders)
            client.new_worker(app).announce()
            yield {"app": app, "orders": orders}
        return
    if "greet" not in code.wanted:
        yield {"app": app}
        return
    with ThreadPoolExecutor() as threads, flo.sync.FloClient(site.endpoints) as client:
        worker = client.new_worker(app)
        working = threads.submit(worker.start)
        try:
            yield {"app": app, "greet": greet}
        finally:
            worker.stop()
            working.result()


async def _with_node(code: Code, **names: object) -> None:
    listen = f"127.0.0.1:{free_base_port(nodes=1)}"
    async with cluster.Node(cluster.NodeConfig("node", listen=listen)) as node:
        await code.run_in_loop(**names, node=node)


async def _with_client(code: Code, site: Site, **names: object) -> None:
    """For texts that say that their examples stand inside `async with ... as client`."""
    async with flo.FloClient(site.endpoints) as client:
        await code.run_in_loop(**names, client=client)


def run_apart(block: Block, text: str, site: Site) -> None:
    """A whole program has a process of its own, since it may set up logging or tracing for good."""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-m", Code.__module__, str(block.page), str(block.line)],
        input=text,
        capture_output=True,
        text=True,
        cwd=site.directory,
        env=site.environment(),
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "Exception ignored" not in done.stderr, done.stderr


def _run_pytest(path: Path, text: str, environment: dict[str, str]) -> None:
    path.write_text(text)
    command = [sys.executable, "-m", "pytest", "-q", "-p", pytest_plugin.__name__]
    command += ["-p", "no:cacheprovider", "-o", "asyncio_default_fixture_loop_scope=function"]
    done = subprocess.run(
        [*command, path.name],
        capture_output=True,
        text=True,
        cwd=path.parent,
        env=environment,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
