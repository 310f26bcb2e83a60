"""Runs the commands of docs/operate/backup.md. The nodes that a restore names are started, and the
rest of its section talks to them."""

import asyncio
import re
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

from cluster import Node, NodeConfig
from cluster.testing import HeldPorts
from cluster.util.clock import SystemClock
from tests.docs.conftest import Site
from tests.docs.console import TIMEOUT_S, Command, commands, run_command
from tests.docs.execute import like
from tests.docs.pages import blocks
from tests.support.led_cluster import led_cluster
from tests.support.prerequisites import require_program


@dataclass(frozen=True)
class Machine(Site):
    variables: dict[str, str] = field(default_factory=dict)

    def _real_ports(self) -> dict[int, int]:
        return {}

    def environment(self) -> dict[str, str]:
        return {**super().environment(), **self.variables}


class SetClock(SystemClock):
    def set(self, now: datetime) -> None:
        self._ahead_ms = round((now.timestamp() - time.time()) * 1000)

    def wall_ms(self) -> int:
        return super().wall_ms() + self._ahead_ms


def sections(page: Path) -> dict[str, list[Command]]:
    lines = page.read_text().splitlines()
    found: dict[str, list[Command]] = {}
    for block in blocks(page, page.parent):
        if block.language == "console":
            heading = next(each for each in lines[block.line :: -1] if each.startswith("##"))
            found.setdefault(heading.lstrip("# "), []).extend(commands(block))
    return found


@contextmanager
def running(words: list[str], site: Site) -> Iterator[subprocess.Popen[str]]:
    """A program that must end well at SIGTERM."""
    with subprocess.Popen(
        words, stdout=subprocess.PIPE, text=True, cwd=site.directory, env=site.environment()
    ) as process:
        try:
            yield process
            process.terminate()
            assert process.wait(TIMEOUT_S) == 0, words
        finally:
            process.kill()


def run_section(found: list[Command], site: Machine) -> None:
    with ExitStack() as stack:
        for command in found:
            if command.text.startswith("flo restore "):
                site = restore(command, site, stack)
            else:
                run_command(command, site)


def restore(command: Command, site: Machine, stack: ExitStack) -> Machine:
    """Starts the nodes with the printed commands, on ports of this machine."""
    ports = stack.enter_context(HeldPorts(6)).numbers
    clients, peers = ports[:3], ports[3:]
    text = re.sub(r"10\.0\.0\.(\d):9500", lambda at: address(peers[int(at[1]) - 1]), command.text)
    printed = run_command(replace(command, text=text), site)
    nodes = []
    for at, line in enumerate(re.findall(r"^  (flo node .*)", printed, re.MULTILINE)):
        listen = ("--listen", address(clients[at]), "--peer-listen", address(peers[at]))
        nodes.append(stack.enter_context(running([*shlex.split(line), *listen], site)))
    assert nodes
    for node in nodes:
        assert node.stdout.readline().startswith("flo node ready")
    return replace(site, cluster_ports=tuple(clients[: len(nodes)]))


def address(port: int) -> str:
    return f"127.0.0.1:{port}"


def run_cases(
    page: Path, continuous: tuple[str, str], one_left: str, programs: Path, directory: Path
) -> None:
    require_program("rclone")
    here = directory / "here"
    here.mkdir()
    (script,) = (each for each in blocks(page, page.parent) if each.language == "sh")
    (programs / "flo-nightly").write_text(script.text)
    (programs / "flo-nightly").chmod(0o755)
    (directory / "rclone.conf").touch()
    remote = {
        "RCLONE_CONFIG": str(directory / "rclone.conf"),
        "RCLONE_CONFIG_OFFSITE_TYPE": "alias",
        "RCLONE_CONFIG_OFFSITE_REMOTE": str(directory / "storage"),
    }
    cases = {name: each for name, each in sections(page).items() if name not in continuous}
    last = cases.pop(one_left)
    with led_cluster(directory) as cluster:
        site = Machine(tuple(cluster.client_ports.values()), here, programs, remote)
        for found in cases.values():
            run_section(found, site)
        for node in (2, 3):
            cluster.kill(node)
        cluster.stop(1)
        (cluster.directory / "node-1").rename(here / "flo-data")
    run_section(last, site)


async def run_continuous(
    page: Path, continuous: tuple[str, str], programs: Path, directory: Path
) -> None:
    # In this zone it is about noon, so that the day does not change during the test.
    hours = 12 - datetime.now(UTC).hour
    day = datetime.now(timezone(timedelta(hours=hours))) - timedelta(days=1)
    (follow,), later = (sections(page)[name] for name in continuous)

    def follow_until_a_cut() -> None:
        with running(shlex.split(follow.text), site) as process:
            assert like(follow.expected, process.stdout.readline())

    clock = SetClock()
    clock.set(day.replace(hour=14, minute=0, second=0))
    with HeldPorts(1) as held:
        site = Machine(tuple(held.numbers), directory, programs, {"TZ": f"LOCAL{-hours:+d}"})
        config = NodeConfig(directory / "node", listen=site.endpoints)
        async with Node(config, clock=clock) as node:
            await node.client().kv.put("greeting", b"hello")
            await asyncio.to_thread(follow_until_a_cut)
            clock.set(day.replace(hour=14, minute=6, second=0))
            await node.client().kv.delete("greeting")
            await asyncio.to_thread(follow_until_a_cut)
    await asyncio.to_thread(run_section, later, site)
