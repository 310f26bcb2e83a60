"""Runs the commands of docs/operate/membership.md with real nodes. The addresses of the page become
ports of this machine, and each machine gets a directory."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from cluster.testing import HeldPorts
from flo.sync import FloClient
from tests.docs.conftest import Site
from tests.docs.console import TIMEOUT_S, Command, commands, run_command
from tests.docs.execute import like
from tests.docs.pages import blocks
from tests.support.prerequisites import require_program

EXIT_REMOVED = 5
KEYS = {f"key-{number}": b"%d" % number for number in range(40)}
_ADDRESS = re.compile(r"\b10\.0\.\d\.\d:\d{4}\b")


@dataclass(frozen=True)
class Network(Site):
    ports: dict[str, int] = field(default_factory=dict)

    def translate(self, text: str) -> str:
        return _ADDRESS.sub(lambda found: f"127.0.0.1:{self.ports[found[0]]}", text)

    def translate_back(self, text: str) -> str:
        for shown, port in self.ports.items():
            text = re.sub(rf"127\.0\.0\.1:{port}\b", shown, text)
        return text

    def environment(self) -> dict[str, str]:
        return {
            **super().environment(),
            "FLO_LIMITS_TAKEOVER_WAIT_S": "0.5",
            "FLO_SECRET_FILE": str(self.directory / "secret"),
        }


class Machines:
    """The last number of an address is the machine. A start stops the node that runs there."""

    def __init__(self, site: Network, pages: Path) -> None:
        self.site, self.sections = site, sections(pages)
        self._nodes: dict[int, tuple[subprocess.Popen[str], str]] = {}

    def follow(self, section: str) -> None:
        for command in self.sections[section]:
            if command.text.startswith("flo node "):
                line = self.site.translate_back(self.start(command.text).stdout.readline())
                assert like(command.expected, line), f"{command.place}:{command.line}: {line}"
            else:
                run_command(command, self.site)
            if removed := re.fullmatch(r"flo cluster remove (\d) --wait", command.text):
                self._see_removed(int(removed[1]))

    def start(self, text: str) -> subprocess.Popen[str]:
        host, machine = re.findall(r"--listen (10\.0\.\d\.(\d)):", text)[0]
        self.stop(int(machine))
        real = self.site.translate(f"{text} --peer-listen {host}:9500 --ironflow-port 0")
        real = real.replace("/var/lib/flo", f"data-{machine}").replace("/etc/flo/", "")
        process = subprocess.Popen(
            shlex.split(real.replace("\\\n", "")),
            stdout=subprocess.PIPE,
            text=True,
            cwd=self.site.directory,
            env=self.site.environment(),
        )
        self._nodes[int(machine)] = process, text
        return process

    def start_all(self, texts: list[str]) -> None:
        for process in [self.start(text) for text in texts]:
            assert process.stdout.readline().startswith("flo node ready")
        self.wait_ready()

    def wait_ready(self) -> None:
        for _, text in self._nodes.values():
            address = self.site.translate(_ADDRESS.findall(text.partition("--listen")[2])[0])
            again = f"until curl -sf -o /dev/null {address}/ready; do sleep 0.1; done"
            subprocess.run(["bash", "-c", again], timeout=TIMEOUT_S, check=True)

    def stop(self, machine: int) -> None:
        if machine in self._nodes:
            self._nodes[machine][0].terminate()
            self._see_end(machine, 0)

    def kill(self, machine: int) -> None:
        with self._nodes.pop(machine)[0] as process:
            process.kill()

    def kill_all(self) -> None:
        for machine in list(self._nodes):
            self.kill(machine)

    def lose_disk(self, machine: int) -> None:
        self.kill(machine)
        shutil.rmtree(self.site.directory / f"data-{machine}")

    def _see_removed(self, machine: int) -> None:
        if machine in self._nodes:
            self._see_end(machine, EXIT_REMOVED)

    def _see_end(self, machine: int, code: int) -> None:
        assert self._nodes[machine][0].wait(TIMEOUT_S) == code
        self.kill(machine)


def sections(pages: Path) -> dict[str, list[Command]]:
    """By "page: heading", for one page or a folder of pages."""
    found: dict[str, list[Command]] = {}
    for page in sorted(pages.glob("*.md")) if pages.is_dir() else [pages]:
        lines = page.read_text().splitlines()
        for block in blocks(page, page.parent):
            if block.language == "console":
                heading = next(each for each in lines[block.line :: -1] if each.startswith("#"))
                found.setdefault(f"{page.stem}: {heading.lstrip('# ')}", []).extend(commands(block))
    return found


@contextmanager
def machines_for(pages: Path, programs: Path, directory: Path) -> Iterator[Machines]:
    require_program("curl")
    hosts = [*(f"10.0.0.{number}" for number in range(1, 6)), "10.0.1.3"]
    shown = [f"{host}:{port}" for host in hosts for port in (9000, 9500)]
    (directory / "secret").touch(0o600)
    (directory / "secret").write_text("0123456789abcdef" * 4)
    with ExitStack() as stack:
        ports = stack.enter_context(HeldPorts(len(shown))).numbers
        site = Network((ports[0],), directory, programs, dict(zip(shown, ports, strict=True)))
        running = Machines(site, pages)
        stack.callback(running.kill_all)
        yield running


def found_three(machines: Machines) -> None:
    """Uses the command with which node 3 restarts after it has lost its disk."""
    own = "--id {0} --listen 10.0.0.{0}:"
    texts = (command.text for section in machines.sections.values() for command in section)
    (text,) = (each for each in texts if own.format(3) in each and "--zone" not in each)
    machines.start_all([text.replace(own.format(3), own.format(node)) for node in (1, 2, 3)])


Step = str | Callable[[Machines], object]


def run_story(steps: list[Step], machines: Machines) -> None:
    """Data and an API key of the first step are still there after the last."""
    site, key = machines.site, ""
    for step in steps:
        if isinstance(step, str):
            machines.follow(step)
            machines.wait_ready()
        else:
            step(machines)
        if not key:
            key = create_key(machines)
            with FloClient(site.endpoints, key=key) as client:
                for name, value in KEYS.items():
                    client.kv.put(name, value)
    with FloClient(site.endpoints, key=key) as client:
        assert {name: client.kv.get(name).value for name in KEYS} == KEYS


def create_key(machines: Machines) -> str:
    some = next(iter(machines.sections.values()))[0]
    command = replace(some, text="flo key create app --allow write 2> /dev/null", expected="")
    return run_command(command, machines.site).strip()
