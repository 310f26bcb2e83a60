"""The worker programs of the page on queues and streams, which run until they get a signal."""

import subprocess
import sys

import pytest

from flo.sync import FloClient
from tests.docs.conftest import Site
from tests.docs.pages import ROOT, blocks

PAGE = ROOT / "docs" / "data" / "queues-and-streams.md"


def handle_one(name: str, site: Site) -> str:
    """Runs the program of this name until it has printed a line, and stops it with SIGTERM."""
    (block,) = (each for each in blocks(PAGE) if each.text.startswith(f"# {name}\n"))
    (site.directory / name).write_text(site.translate_code(block.text))
    command = [sys.executable, "-u", name]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, cwd=site.directory, env=site.environment()
    ) as worker:
        try:
            line = worker.stdout.readline()
            worker.terminate()
            assert worker.wait() == 0
        finally:
            worker.kill()
    return line


@pytest.fixture
def client(site: Site):
    with FloClient(site.endpoints) as connected:
        yield connected


def test_the_queue_worker_acknowledges_a_message_and_stops(site: Site, client) -> None:
    client.queue.enqueue("mail", {"to": "Ada"})
    assert handle_one("mailer.py", site) == "mail to Ada\n"
    info = client.queue.info("mail")
    assert (info.ready, info.leased, info.delayed) == (0, 0, 0)


def test_the_stream_worker_acknowledges_a_record_and_stops(site: Site, client) -> None:
    client.stream.append("orders", "order 7")
    assert handle_one("billing.py", site) == "billing order 7\n"
    assert not client.stream.group_pending("orders", "billing")
