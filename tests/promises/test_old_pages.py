"""What the first release documented works with the present version, as it was written then."""

import importlib.util
import json
import re
from contextlib import chdir
from pathlib import Path
from typing import cast

import httpx
import pytest

from bench.local_cluster import LocalCluster
from tests.docs.conftest import Site, emptied
from tests.docs.console import Command, commands, commands_of, run_command
from tests.docs.docstrings import all_examples, prints
from tests.docs.execute import like
from tests.docs.pages import all_blocks, blocks, page_id, pages
from tests.docs.programs import run_example, run_program
from tests.support.old_release import PRESENT, ROOT, OldRelease
from tests.support.ports import free_base_port

WITH_PROGRAMS = (
    "README.md",
    "docs/client/blocking.md",
    "docs/client/connections.md",
    "docs/client/errors.md",
    "docs/client/key-value.md",
    "docs/client/observability.md",
    "docs/client/queues.md",
    "docs/client/streams.md",
    "docs/client/transactions.md",
    "docs/embedding.md",
    "docs/guarantees.md",
    "docs/overload.md",
    "docs/quickstart.md",
)
WITH_COMMANDS = ("README.md", "docs/cli.md", "docs/configuration.md", "docs/quickstart.md")
WITH_SETTINGS = ("docs/configuration.md",)
EXAMPLES = (
    "counters.py",
    "distributed_lock.py",
    "event_stream.py",
    "json_documents.py",
    "key_value.py",
    "rate_limiter.py",
    "time_to_live.py",
    "transaction.py",
    "work_queue.py",
)

LEFT_OUT = {
    r"pip install ": "it would change the environment of the tests",
    r"flo up$": "it takes ports 9000 to 9002 until Ctrl-C",
    r"flo node (?!.*--print-config)": "it serves until it is stopped; the list has its options",
    r"FLO_CONFIG=client\.toml ": "its hosts are other machines; the file itself is tried",
}
"""Commands that cannot run here, by how they begin, and why."""


def test_no_page_is_forgotten(old_release: OldRelease) -> None:
    found: dict[str, list[str]] = {"python": [], "console": [], "toml": []}
    for page in pages(old_release.source):
        name = page_id(page, old_release.source)
        for language in {block.language for block in blocks(page)} & found.keys():
            found[language].append(name)
    # The commands there start the programs of examples/, which have tests of their own.
    assert found["console"][-2:] == ["examples/README.md", "examples/webapp/README.md"]
    del found["console"][-2:]
    assert found == {
        "python": list(WITH_PROGRAMS),
        "console": list(WITH_COMMANDS),
        "toml": list(WITH_SETTINGS),
    }
    programs = (old_release.source / "examples").glob("*.py")
    assert {path.name for path in programs} == {*EXAMPLES, "__init__.py"}


@pytest.mark.parametrize("page", WITH_PROGRAMS)
def test_the_programs_of_a_page_run(
    page: str, old_release: OldRelease, cluster: LocalCluster, programs: Path, tmp_path: Path
) -> None:
    """Those that stand on no page of the present version: tests/docs runs the others."""
    present = {block.text for block in all_blocks("python")}
    for block in blocks(old_release.source / page, old_release.source):
        if block.language == "python" and block.text not in present:
            directory = tmp_path / str(block.line)
            directory.mkdir()
            with chdir(directory):
                run_program(block, emptied(cluster, directory, programs))


@pytest.mark.parametrize("page", WITH_COMMANDS)
def test_the_commands_of_a_page_print_what_stands_below_them(
    page: str, old_release: OldRelease, request: pytest.FixtureRequest
) -> None:
    source = old_release.source
    found = [
        command
        for block in blocks(source / page, source)
        if block.language == "console"
        for command in commands(block)
        if not any(re.match(begin, command.text) for begin in LEFT_OUT)
    ]
    present = iter(_told(commands_of(ROOT / page)) if (ROOT / page).exists() else [])
    if all(each in present for each in _told(found)):
        pytest.skip("the present page still has them, in this order, and tests/docs runs it")
    site = cast("Site", request.getfixturevalue("new_site"))
    for command in found:
        run_command(command, site, alike_or_grown)


def _told(found: list[Command]) -> list[tuple[str, str]]:
    return [(command.text, command.expected) for command in found]


def alike_or_grown(expected: str, printed: str) -> bool:
    """Whether it is what was documented; a JSON object may have got more keys."""
    if like(expected, printed):
        return True
    if not (expected.startswith("{") and printed.startswith("{")):
        return False
    return like(expected, json.dumps(_known(json.loads(expected), json.loads(printed))))


def _known(expected: object, found: object) -> object:
    """What was found, without the keys that nobody expects."""
    if isinstance(expected, dict) and isinstance(found, dict):
        rows = cast("dict[str, object]", found)
        known = cast("dict[str, object]", expected)
        return {key: _known(known[key], rows[key]) for key in known if key in rows}
    if isinstance(expected, list) and isinstance(found, list):
        pairs = zip(cast("list[object]", expected), cast("list[object]", found), strict=False)
        return [_known(*pair) for pair in pairs] + found[len(expected) :]
    return found


def test_only_new_keys_are_let_through() -> None:
    documented = '{"key": "a", "rows": [{"id": "...", "size": 1}]}'
    grown = '{"new": 0, "key": "a", "rows": [{"id": "7-0", "size": 1, "new": 0}]}'
    assert alike_or_grown(documented, grown)
    for broken in (
        grown.replace('"size"', '"bytes"'),
        grown.replace('"size": 1', '"size": "1"'),
        grown.replace("}]", "}, {}]"),
        grown.replace('"key": "a", ', ""),
    ):
        assert not alike_or_grown(documented, broken)


def test_the_examples_of_docstrings_run(
    old_release: OldRelease, cluster: LocalCluster, programs: Path, tmp_path: Path
) -> None:
    """Those that stand in no docstring of the present version: tests/docs runs the others."""
    present = {example.text for example in all_examples()}
    for number, example in enumerate(all_examples(old_release.source)):
        if example.text not in present:
            directory = tmp_path / str(number)
            directory.mkdir()
            with chdir(directory):
                run_example(example, emptied(cluster, directory, programs))


@pytest.mark.parametrize("page", WITH_SETTINGS)
def test_the_configuration_is_accepted(page: str, old_release: OldRelease, tmp_path: Path) -> None:
    for block in blocks(old_release.source / page, old_release.source):
        if block.language == "toml":
            (tmp_path / "flo.toml").write_text(block.text)
            config = str(tmp_path / "flo.toml")
            done = PRESENT.flo("node", "--print-config", "--config", config)
            assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("program", EXAMPLES)
def test_an_example_prints_what_it_says(
    program: str, old_release: OldRelease, cluster: LocalCluster
) -> None:
    path = old_release.source / "examples" / program
    present = ROOT / "examples" / program
    if present.exists() and present.read_text() == path.read_text():
        pytest.skip("it has not changed, and tests/integration/test_examples.py runs it")
    done = PRESENT.python("-W", "error", str(path), cluster.endpoints)
    assert (done.stdout, done.stderr) == (prints(path), "")


async def test_the_web_application_serves(old_release: OldRelease, tmp_path: Path) -> None:
    path = old_release.source / "examples" / "webapp" / "app.py"
    spec = importlib.util.spec_from_file_location("old_webapp", path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    listen = f"127.0.0.1:{free_base_port(nodes=1)}"
    settings = {"FLO_DATA_DIR": str(tmp_path), "FLO_LISTEN": listen}
    app = module.create_app(module.node_config(settings))
    async with (
        app.router.lifespan_context(app),
        httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://web") as http,
    ):
        assert (await http.post("/visits/home")).json() == {"page": "home", "visits": 1}
        stored = await http.put("/profiles/ada", content="first")
        assert (await http.put("/profiles/ada", content="new?")).status_code == 412
        seen = {"If-Match": stored.headers["ETag"]}
        assert (await http.put("/profiles/ada", content="2", headers=seen)).status_code == 200
        assert (await http.get("/profiles/ada")).json() == {"text": "2"}
        assert (await http.get("/health")).json() == {"ready": True}
