"""What a release documented works with the present version, as it was written then."""

import importlib.util
import json
from contextlib import chdir
from dataclasses import replace
from itertools import takewhile
from pathlib import Path
from typing import cast

import httpx
import pytest

from bench.harness.local_cluster import LocalCluster
from tests.docs.conftest import emptied
from tests.docs.console import run_command
from tests.docs.docstrings import all_examples, prints, sampled_examples
from tests.docs.execute import like
from tests.docs.in_order import run_in_order
from tests.docs.programs import check_workflow, run_example, run_program
from tests.promises import procedures
from tests.promises.snippets import blocks_of, digest, old_commands, to_run
from tests.support.old_release import PINNED, PRESENT, OldRelease, pinned_release, release_id
from tests.support.ports import free_base_port


def _marks(kind):
    """Each command of a transcript or a procedure is a process, so these are nightly, as in
    tests/docs."""
    return pytest.mark.nightly if kind in ("console", "procedure") else ()


def pytest_generate_tests(metafunc):
    if "digests" in metafunc.fixturenames:
        cases = list(to_run(everything=metafunc.config.getoption("--long")))
        ids = [f"{release_id(version)}-{kind}-{place}" for version, kind, place, _ in cases]
        cases = [pytest.param(*each, marks=_marks(each[1])) for each in cases]
        metafunc.parametrize(("written_for", "kind", "place", "digests"), cases, ids=ids)


@pytest.mark.timeout(900)
def test_what_was_documented_still_works(written_for, kind, place, digests, request):
    fixture = request.getfixturevalue
    root = pinned_release(written_for, request).source
    path = root / place
    if kind == "console":
        for command in old_commands(path, root):
            # Old transcripts expect this message to be still delayed many commands later.
            text = command.text.replace("mail - --delay 60000", "mail - --delay 3600000")
            run_command(replace(command, text=text), fixture("new_site"), alike_or_grown)
    elif kind == "example":
        done = PRESENT.python("-W", "error", str(path), fixture("cluster").endpoints)
        assert (done.returncode, done.stdout, done.stderr) == (0, prints(path), "")
    elif kind == "procedure" and place not in procedures.RUNNERS:
        run_in_order(path, fixture("new_site"), root, alike_or_grown)
    elif kind == "procedure":
        procedures.RUNNERS[place](path, fixture("programs"), fixture("tmp_path"))
    else:
        for block in blocks_of(path, root, kind):
            if digest(block.text) in digests:
                run_block(block, fixture)


def run_block(block, fixture):
    directory = fixture("tmp_path") / str(block.line)
    directory.mkdir()
    with chdir(directory):
        if block.language == "python":
            run_program(block, emptied(fixture("cluster"), directory, fixture("programs")))
        elif block.language == "yaml":
            check_workflow(block)
        else:
            Path("flo.toml").write_text(block.text)
            done = PRESENT.flo("node", "--print-config", "--config", "flo.toml")
            assert (done.returncode, done.stderr) == (0, "")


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


@pytest.mark.timeout(900)
@pytest.mark.nightly
def test_the_examples_of_docstrings_run(
    version: str,
    request: pytest.FixtureRequest,
    cluster: LocalCluster,
    programs: Path,
    tmp_path: Path,
) -> None:
    """Those that tests/docs does not run in every run, and that no newer release has."""
    present = {example.text for example, is_long in sampled_examples() if not is_long}
    for newer in takewhile(lambda each: each != version, PINNED):
        present |= {each.text for each in all_examples(pinned_release(newer, request).source)}
    old = {each.text: each for each in all_examples(pinned_release(version, request).source)}
    for number, example in enumerate(old.values()):
        if example.text not in present:
            directory = tmp_path / str(number)
            directory.mkdir()
            with chdir(directory):
                run_example(example, emptied(cluster, directory, programs))


async def test_the_web_application_serves(release: OldRelease, tmp_path: Path) -> None:
    path = release.source / "examples" / "webapp" / "app.py"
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
