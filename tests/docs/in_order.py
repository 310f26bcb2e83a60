"""Pages whose blocks depend on each other: they share a cluster and a directory, and run in order.

Such a page has a named block or the line `<!-- blocks run in order -->`.

- A `python` block that begins with `# shop.py` is written to that file, which later blocks can
  import or run. `# shop.py, continued` appends to it. If no later block names the module, the file
  is run as a program.
- `flo worker shop:app` runs in the background until the page ends, and is restarted when a file
  changes. The lines below the command are compared with the beginning of its output.
"""

import re
import subprocess
from pathlib import Path
from tempfile import NamedTemporaryFile

import flo.sync
from tests.docs.conftest import Site
from tests.docs.console import TIMEOUT_S, Command, commands, run_command
from tests.docs.execute import like
from tests.docs.pages import Block, blocks
from tests.docs.programs import run_apart, run_program
from tests.support.waiting import until_sync

MARK = "<!-- blocks run in order -->"
_NAME = re.compile(r"# ([\w/]+\.py)(, continued)?\n")
_WORKER = re.compile(r"(\w+=\S+ )*flo worker (start )?[\w.]+:\w+[^&;|]*$")
_NAMESPACE = re.compile(r"(?:FLO_NAMESPACE=| -n | --namespace )(\S+)")


def is_tested_elsewhere(block: Block) -> bool:
    """Ironflow's first worker runs until it is stopped, in tests/ironflow/test_first_program.py.
    Agents need the libraries of tests/agents."""
    if "from flo.agents" in block.text:
        return True
    return block.text.startswith("# greet.py") and "ironflow" in block.text


def runs_in_order(page: Path) -> bool:
    return MARK in page.read_text() or any(map(_file_name, blocks(page)))


def run_in_order(page: Path, site: Site, root: Path, alike=like) -> None:
    found = list(blocks(page, root))
    workers: dict[str, _Worker] = {}
    try:
        for at, block in enumerate(found):
            if block.language == "console":
                _run_commands(block, site, workers, alike)
            elif name := _file_name(block):
                is_changed = (site.directory / name).exists()
                _write(name, block, site, found[at + 1 :])
                for worker in workers.values() if is_changed else ():
                    worker.restart()
            elif block.text.startswith("# test_"):
                run_program(block, site)
            elif block.language == "python" and not is_tested_elsewhere(block):
                run_apart(block, site.translate_code(block.text), site)
    finally:
        for worker in workers.values():
            worker.stop()


def _file_name(block: Block) -> str | None:
    found = _NAME.match(block.text)
    if block.language != "python" or not found or is_tested_elsewhere(block):
        return None
    return None if found[1].startswith("test_") else found[1]


def _write(name: str, block: Block, site: Site, later: list[Block]) -> None:
    path = site.directory / name
    path.parent.mkdir(parents=True, exist_ok=True)
    before = path.read_text() if block.text.startswith(f"# {name}, continued") else ""
    text = before + site.translate_code(block.text)
    path.write_text(text)
    if not before and any(re.search(rf"\b{path.stem}\b", each.text) for each in later):
        compile(text, name, "exec")
    else:
        run_apart(block, text, site)


def _run_commands(block: Block, site: Site, workers: dict[str, "_Worker"], alike) -> None:
    for command in commands(block):
        if _WORKER.match(command.text):
            worker = workers.setdefault(command.text, _Worker(command, site))
            worker.restart()
            worker.check_output(command.expected)
        elif command.elsewhere is None:
            run_command(command, site, alike)


class _Worker:
    """The process of one `flo worker` command."""

    def __init__(self, command: Command, site: Site) -> None:
        self._command, self._site = command, site
        self._process: subprocess.Popen[bytes] | None = None

    def restart(self) -> None:
        """Returns once the cluster knows the worker."""
        self.stop()
        site, text = self._site, self._command.text
        named = _NAMESPACE.search(text)
        namespace = named[1] if named else "default"
        with flo.sync.FloClient(site.endpoints, namespace=namespace) as client:

            def registered() -> set[tuple[str, int]]:
                workers = client.worker.list().workers
                return {(each.worker_id, each.registered_at_ms) for each in workers}

            before = registered()
            with NamedTemporaryFile(dir=site.directory.parent, delete=False) as log:
                self._log = Path(log.name)
                self._process = process = subprocess.Popen(
                    ["bash", "-c", f"exec env {site.translate(text)}"],
                    stdout=log,
                    stderr=subprocess.STDOUT,
                    cwd=site.directory,
                    env=site.environment(),
                )
            until_sync(
                lambda: process.poll() is not None or registered() - before,
                f"{text} registers",
                timeout_s=TIMEOUT_S,
            )
        assert process.poll() is None, self._report("ends")

    def check_output(self, expected: str) -> None:
        if expected:
            assert like(f"{expected}\n...", self._printed()), self._report("prints")

    def stop(self) -> None:
        if self._process:
            self._process.terminate()
            try:
                self._process.wait(TIMEOUT_S)
            finally:
                self._process.kill()

    def _printed(self) -> str:
        return self._site.translate_back(self._log.read_text())

    def _report(self, what: str) -> str:
        command = self._command
        return f"{command.place}:{command.line}: {command.text}\n{what}:\n{self._printed()}"
