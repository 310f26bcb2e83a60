"""The first program of docs/compatibility/ironflow.md, and the command below it."""

import asyncio
import subprocess
import sys

from tests.docs.console import commands
from tests.docs.execute import like
from tests.docs.pages import ROOT, blocks
from tests.integration.kit import eventually
from tests.support.processes import child_environment


def test_the_worker_answers_the_command(url, env, http, tmp_path):
    program, console, *_ = blocks(ROOT / "docs" / "compatibility" / "ironflow.md")
    (command,) = commands(console)
    (tmp_path / "greet.py").write_text(program.text)
    settings = child_environment(IRONFLOW_SERVER_URL=url, IRONFLOW_ENV=env)

    async def is_registered():
        assert worker.poll() is None
        return http.get("/api/v1/workers").json()["workers"]

    with subprocess.Popen([sys.executable, "greet.py"], cwd=tmp_path, env=settings) as worker:
        try:
            asyncio.run(eventually("the worker registers", is_registered))
            text = command.text.replace("localhost:9123", url)
            printed = subprocess.getoutput(f"{text} -H 'X-Ironflow-Environment: {env}'")
        finally:
            worker.kill()
    assert like(command.expected, printed), printed
