"""The adapters with the real libraries, in child processes."""

import re
import subprocess
import sys
from contextlib import contextmanager
from subprocess import PIPE

import pytest

from flo.sync import FloClient
from tests.agents.environment import ROOT, with_libraries
from tests.docs.pages import blocks
from tests.support.waiting import until_sync

MCP = "fastmcp-slim[client,server]==4.2.12"
PLUGINS = ("asyncio", "timeout", "hypothesispytest", "flo.pytest_plugin")


def python(*arguments, others=()):
    command, env = [sys.executable, *arguments], with_libraries(*others)
    ran = subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("suite", ["every_library", "one_library", "killed_worker", "conformance"])
def test_the_suite_passes(suite, tmp_path):
    # The conformance suite has anyio's mark, but runs under pytest-asyncio like all tests.
    options = ["--disable-plugin-autoload", "-o", "markers=anyio", f"--basetemp={tmp_path}"]
    plugins = [f"-p{each}" for each in PLUGINS]
    path, others = f"tests/agents/suites/{suite}.py", [MCP] if suite == "conformance" else []
    printed = python("-m", "pytest", *options, *plugins, path, others=others)
    assert re.search(r"= \d+ passed in ", printed), printed


@pytest.mark.nightly
def test_the_program_of_the_guide_prints_what_it_says():
    [block] = blocks(ROOT / "docs" / "functions" / "agents.md")
    assert python("-c", block.text) == block.text.rpartition("# ")[2]


@contextmanager
def chatting(directory):
    command = [sys.executable, "examples/agent_chat/chat.py", directory]
    pipes = {"stdin": PIPE, "stdout": PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=ROOT, env=with_libraries(), text=True, **pipes) as chat:
        try:
            yield chat
        finally:
            chat.kill()


@pytest.mark.nightly
def test_the_example_survives_a_kill(tmp_path):
    directory = tmp_path / "flo-data" / "chat"
    before = ["Which order shall I refund?\n", "[type 'approve 7' or 'deny 7']\n"]
    after = [*before, "[paying for order 7]\n", "Your refund was paid.\n"]
    with chatting(directory) as chat:
        print("hello\nrefund order 7", file=chat.stdin, flush=True)
        assert [chat.stdout.readline() for _ in before] == before
        with FloClient.open(directory) as client:
            run = client.start("chat", key="ada")
            until_sync(lambda: run.status().state == "waiting")
    with chatting(directory) as chat:
        print("approve 7", file=chat.stdin, flush=True)
        assert [chat.stdout.readline() for _ in after] == after
        assert (chat.communicate()[0], chat.returncode) == ("", 0)
