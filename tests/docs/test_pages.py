"""The pages are true: programs run, and commands print what stands below them."""

import subprocess
from pathlib import Path

import pytest

from tests.docs.conftest import Site
from tests.docs.console import commands_of, run_command
from tests.docs.in_order import is_tested_elsewhere, run_in_order, runs_in_order
from tests.docs.pages import ROOT, Block, all_blocks, blocks, page_id, pages
from tests.docs.programs import check_workflow, run_program

LANGUAGES = {"python", "console", "toml", "sh", "yaml", "haproxy", "ruby", "text"}
"""All are run, or at least parsed, but `text`: pictures and the like. The Python reference has
`py`, which test_docstrings.py runs, tests/deploy runs `haproxy`, and
tests/bench/test_job_faults.py runs `ruby`."""
IN_ORDER = [each for each in pages() if runs_in_order(each)]
PROGRAMS = [
    each
    for each in all_blocks("python")
    if each.page not in IN_ORDER and not is_tested_elsewhere(each)
]
WITH_COMMANDS = [each for each in pages() if each not in IN_ORDER and commands_of(each)]


@pytest.mark.parametrize("page", pages(), ids=page_id)
def test_every_block_is_of_a_kind_that_is_tested(page: Path) -> None:
    known = {"py"} if page.parent == ROOT / "docs" / "reference" / "python" else LANGUAGES
    assert not [block.id for block in blocks(page) if block.language not in known]


@pytest.mark.parametrize("block", PROGRAMS, ids=lambda block: block.id)
@pytest.mark.nightly
def test_the_program_runs(block: Block, site: Site) -> None:
    run_program(block, site)


@pytest.mark.early
@pytest.mark.timeout(900)  # Some pages have more than a hundred commands, each a process.
@pytest.mark.parametrize("page", WITH_COMMANDS, ids=page_id)
@pytest.mark.nightly
def test_the_commands_print_what_stands_below_them(page: Path, new_site: Site) -> None:
    """In their order, since later ones show what earlier ones did."""
    for command in commands_of(page):
        run_command(command, new_site)


@pytest.mark.early
@pytest.mark.timeout(900)
@pytest.mark.parametrize("page", IN_ORDER, ids=page_id)
@pytest.mark.nightly(after=1)  # The first is the README.
def test_the_blocks_run_in_their_order(page: Path, new_site: Site) -> None:
    run_in_order(page, new_site, ROOT)


@pytest.mark.parametrize("block", all_blocks("toml"), ids=lambda block: block.id)
def test_the_configuration_is_accepted(block: Block, site: Site) -> None:
    (site.directory / "flo.toml").write_text(block.text)
    done = subprocess.run(
        ["flo", "node", "--print-config", "--config", "flo.toml"],
        capture_output=True,
        text=True,
        cwd=site.directory,
        env=site.environment(),
        check=False,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("block", all_blocks("yaml"), ids=lambda block: block.id)
def test_the_workflow_has_no_mistake(block: Block) -> None:
    check_workflow(block)


@pytest.mark.parametrize("block", all_blocks("sh"), ids=lambda block: block.id)
def test_the_lines_are_shell(block: Block) -> None:
    """Lines for a file that a shell reads; what can be shown at a prompt is a console block."""
    subprocess.run(["bash", "-n"], input=block.text, text=True, check=True)
