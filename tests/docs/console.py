"""The commands of a page, run one after the other."""

import re
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.docs.conftest import Site
from tests.docs.execute import like
from tests.docs.pages import Block, blocks

PROMPT = "$ "
TIMEOUT_S = 60
PROGRESS = re.compile(r"^flo: [a-z ]+ [\d,]+ .* \.\.\.\n", re.MULTILINE)
"""A command prints such a line every 10 s, so pages leave it out."""

# What cannot be run here. Each row: the page or None for any, what the command is, and where else
# it is tested.
ELSEWHERE: tuple[tuple[str | None, str, str], ...] = (
    (None, r"make( |$)", ".ci/run"),
    (None, r"\. \.venv/bin/activate$", "it is a file of Python's own"),
    (None, r"pip install ", "pyproject.toml: installing is what `make` begins with"),
    (None, r"flo up( |$)", "tests/integration/test_up.py"),
    (None, r"flo node (?!.*--print-config)", "tests/unit/cli/test_node_commands.py"),
    (None, r"docker ", "deploy/"),
    (None, r"eval ", "tests/unit/cli/test_completion.py"),
    ("docs/operate/backup.md", r"", "tests/docs/test_backup_page.py"),
    ("docs/operate/membership.md", r"", "tests/docs/test_operations_pages.py"),
    (
        "docs/reference/settings.md",
        r"FLO_CONFIG=client\.toml ",
        "tests/unit/cli/test_config_client.py",
    ),
    (
        "docs/compatibility/ironflow.md",
        r"curl .*TriggerSync",
        "tests/ironflow/test_first_program.py",
    ),
    ("examples/README.md", r"", "tests/integration/test_examples.py"),
    ("examples/django_shop/README.md", r"", "tests/integration/test_example_shops.py"),
    ("examples/embedded_site/README.md", r"", "tests/integration/test_example_embedded_site.py"),
    ("examples/fastapi_shop/README.md", r"", "tests/integration/test_example_shops.py"),
    ("examples/webapp/README.md", r"", "tests/integration/test_example_webapp.py"),
)


@dataclass(frozen=True)
class Command:
    """A command, and the lines that stand below it."""

    block: Block
    line: int
    text: str
    expected: str

    @property
    def place(self) -> str:
        return self.block.place

    @property
    def elsewhere(self) -> str | None:
        """Where it is tested, if not here."""
        for page, pattern, where in ELSEWHERE:
            if page in (None, self.place) and re.match(pattern, self.text):
                return where
        return None


def commands(block: Block) -> Iterator[Command]:
    lines = block.text.splitlines()
    at = 0
    while at < len(lines):
        assert lines[at].startswith(PROMPT), (
            f"{block.id}: a console block begins with `{PROMPT}`, not with {lines[at]!r}"
        )
        line, text = block.line + at, [lines[at].removeprefix(PROMPT)]
        at += 1
        while text[-1].endswith("\\"):
            text.append(lines[at])
            at += 1
        begun = at
        while at < len(lines) and not lines[at].startswith(PROMPT):
            at += 1
        expected = "\n".join(lines[begun:at]).rstrip()
        yield Command(block, line, "\n".join(text), expected)


def commands_of(page: Path) -> list[Command]:
    """Those of a page that can be run here."""
    found = [
        each for block in blocks(page) if block.language == "console" for each in commands(block)
    ]
    return [command for command in found if command.elsewhere is None]


def run_command(command: Command, site: Site, alike: Callable[[str, str], bool] = like) -> str:
    """Runs it, compares, and returns what it printed. What fails must say so in the text; silence
    there means success."""
    done = subprocess.run(
        ["bash", "-c", site.translate(command.text)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        cwd=site.directory,
        env=site.environment(),
        timeout=TIMEOUT_S,
        check=False,
    )
    printed = site.translate_back(PROGRESS.sub("", done.stdout))
    where = f"{command.place}:{command.line}: {command.text}"
    if command.expected:
        assert alike(command.expected, printed), f"{where}\nprints:\n{printed}"
    else:
        assert done.returncode == 0, f"{where}\nends with {done.returncode}:\n{printed}"
    return printed
