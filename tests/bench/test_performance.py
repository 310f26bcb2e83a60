"""`make performance`: what it writes, resumes and refuses. No benchmark runs here."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.catalog import COMMANDS
from bench.installation import ROOT
from bench.performance import __main__ as command
from bench.performance import page
from bench.performance.origin import RefusedError, check_build, present_origin
from bench.performance.parts import OPTIONAL_PEERS, PARTS
from bench.scenarios import expiry, watches
from bench.scenarios.results import save
from tests.bench.performance_rows import ROWS, SETTINGS

MARKED = re.compile(r"<!-- ([\w-]+): begin -->\n.*?<!-- \1: end -->", re.DOTALL)


class Clone:
    """Copies of the pages, and benchmarks that answer with stored rows."""

    def __init__(self, root, monkeypatch):
        self.root, self.called, self.faults, self.absent = root, [], {}, {}
        machine = {"cpu": "Z80", "cores": 4, "kernel": "6", "python": "3.11.2"}
        self.origin = {"commit": "0123abcd", "host": "a", "machine": machine}
        for name in page.OUTPUTS:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, root / name)
        monkeypatch.setattr(command, "ROOT", root)
        monkeypatch.setattr(command, "_call", self._call)
        monkeypatch.setattr(command, "missing", self.absent.get)
        monkeypatch.setattr(command, "check_build", lambda *_, **__: None)
        monkeypatch.setattr(
            command, "present_origin", lambda is_smoke: self.origin | {"smoke": is_smoke}
        )
        monkeypatch.setattr(page, "draw_ratios", lambda *_: None)

    def _call(self, part, _python, file, **_):
        self.called.append(part.name)
        save(file, {"settings": SETTINGS}, ROWS[part.name])
        return self.faults.pop(part.name, lambda _: True)(file)

    def run(self, *arguments):
        self.called.clear()
        return CliRunner().invoke(
            command.main, ["--results", self.root / "results", *arguments], catch_exceptions=False
        )

    def read(self, name=page.PAGE):
        return (self.root / name).read_text()

    def is_untouched(self):
        return all(self.read(name) == (ROOT / name).read_text() for name in page.OUTPUTS)


@pytest.fixture
def clone(tmp_path, monkeypatch):
    return Clone(tmp_path, monkeypatch)


def table_of(root, kind):
    return re.search(rf"\| Flo / peer, {kind} (.+\n)+", (root / page.PAGE).read_text())[0]


def check_headline(root):
    rows, p99, name = {}, {}, ""
    readme = " ".join((root / page.README).read_text().split())
    kind = "pipelined" if "64 pipelined operations" in readme else "a connection per caller"
    for line in table_of(root, kind).splitlines():
        if len(cells := [each.strip() for each in line.split("|")[1:-1]]) == 6:
            name = cells[0] or name
            rows[name, cells[1]] = cells[2], cells[3].split()[0]
            p99[name, cells[1]] = f"{cells[4]} ms for {name[:3]}s ({cells[5]} times etcd's)"
    (puts, put_ratio), (gets, get_ratio), (interpreted, _) = (
        rows[f"{name} / etcd", "64"] for name in ("put", "get", "put, interpreted")
    )
    assert (
        f"served {puts} puts or {gets} gets per second, {float(put_ratio):.1f} and "
        f"{float(get_ratio):.1f} times as many as etcd. Their p99 latency was "
        f"{p99['put / etcd', '64']} and {p99['get / etcd', '64']}. "
        f"Interpreted nodes served {interpreted} puts"
    ) in readme


def test_the_headline_of_the_readme_agrees_with_the_page():
    check_headline(ROOT)


def test_only_the_marked_text_is_replaced(clone):
    before = [MARKED.sub("", clone.read(name)) for name in (page.PAGE, page.README)]
    assert clone.run().exit_code == 0
    assert [MARKED.sub("", clone.read(name)) for name in (page.PAGE, page.README)] == before
    assert MARKED.findall(clone.read()) == list(page.SECTIONS)
    check_headline(clone.root)
    text = " ".join(clone.read().split())
    for expected in (
        "commit `0123abcd`, on one machine with 4 cores (Z80) and Python 3.11.2",
        "| put among 1,000,000 keys / etcd | 64 | 12,000 | 1.65 (1.50 to 2.00) | 2.5 | 1.65 |",
        "| YCSB A / etcd | 1 | 188 | 1.65 (1.50 to 2.00) † |",
        "† Other processes",
        "NATS 3.2.1 with three nodes",
        "| one hot key | 8 | 12,000 | 1.65 (1.50 to 2.00) | 3 to 4; 3 to 4 |",
        "Celery 5.7.0 on one Redis 7.0.15,",
        "| jobs | 64 | 3,000 / 1,000 |",
        "Restate 1.3.2 node",
        "| agent of 100 turns, Flo / Temporal | 0.90 / 5.70 ms |",
        "| 2 to 16 / 28 ms |",
        "at most 0.09 s after a kill, and 0.41 s after a freeze",
    ):
        assert expected in text


def test_the_main_rows_and_the_headline_have_a_connection_per_caller(clone):
    assert clone.run().exit_code == 0
    main, pipelined = (table_of(clone.root, k) for k in ("a connection per caller", "pipelined"))
    assert clone.read().index(main) < clone.read().index(pipelined)
    assert "| | 8 | 875 |" in main
    assert "lock / Redis" in main
    assert "| | 64 | 70,000 |" in pipelined
    assert "served 7,000 puts or 20,000 gets" in clone.read(page.README)


def test_an_interrupted_run_resumes_with_the_part_that_was_cut_off(clone):
    def interrupt(_):
        raise KeyboardInterrupt

    clone.faults[PARTS[3].name] = interrupt
    assert clone.run().exit_code == 1
    assert clone.is_untouched()
    assert clone.run().exit_code == 0
    assert clone.called == [part.name for part in PARTS[3:]]


def test_parts_that_fail_or_lose_a_peer_are_measured_again(clone):
    clone.faults["get"] = lambda _: False
    clone.faults["jobs"] = lambda file: save(file, {}, ROWS["jobs"][:-1]) or True
    assert "lost a system: get, jobs." in clone.run().stderr
    assert len(clone.called) == len(PARTS)
    assert clone.is_untouched()
    assert clone.run().exit_code == 0
    assert clone.called == ["get", "jobs"]


@pytest.mark.parametrize("change", [{"commit": "4567"}, {"host": "b"}, {"machine": {}}, {}])
def test_origins_are_not_mixed(clone, change):
    clone.faults["get"] = lambda _: False
    clone.run()
    clone.origin |= change
    assert "pass another --results" in clone.run(*(() if change else ["--smoke"])).stderr
    assert not clone.called


def test_a_part_during_which_the_commit_changed_is_not_kept(clone):
    clone.faults["put"] = lambda _: clone.origin.update(commit="4567") or True
    assert "have commit 0123abcd, but this run has 4567" in clone.run().stderr
    assert not (clone.root / "results" / "put.json").exists()


def test_complete_results_are_written_with_their_own_commit(clone):
    clone.run()
    clone.origin["commit"] = "4567"
    assert (clone.run().exit_code, clone.called) == (0, [])
    assert "`0123abcd`" in clone.read()


def test_the_figures_of_a_smoke_run_never_reach_the_pages(clone):
    assert clone.run("--smoke").exit_code == clone.run().exit_code == 0
    assert clone.is_untouched()
    assert "Z80" in clone.read(Path("results", "copy", page.PAGE))


@pytest.mark.parametrize("peer", OPTIONAL_PEERS)
def test_a_missing_peer_is_refused_at_once_or_left_out(clone, peer):
    clone.absent[peer] = "install it"
    assert f"{peer}: install it; or pass --without {peer}" in clone.run().stderr
    assert not clone.called
    assert clone.run("--without", peer).exit_code == 0
    assert f"without {peer}" in " ".join(clone.read().split())
    assert not re.search(rf"/ {peer} \|", clone.read(), re.IGNORECASE)


@pytest.mark.parametrize("is_smoke", [False, True])
def test_the_benchmarks_accept_the_options_of_all_parts(is_smoke):
    programs = {each.__name__: each.main for each in (watches, expiry)}
    for part in PARTS:
        module, *words = part.arguments(is_smoke=is_smoke)
        benchmark = programs.get(module) or COMMANDS[words.pop(0)]
        benchmark.make_context(part.name, [*words, "--json", "/dev/null"])


@pytest.mark.extended
def test_changed_files_are_refused_except_the_pages(tmp_path):
    git = ["git", "-C", tmp_path, "-c", "user.name=a", "-c", "user.email=a@example.com"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "--message", "a"], check=True)
    (tmp_path / page.README).touch()
    present_origin(is_smoke=False, root=tmp_path)
    (tmp_path / "new.py").touch()
    with pytest.raises(RefusedError, match=r"commit or stash.*\n.*new\.py"):
        present_origin(is_smoke=False, root=tmp_path)


def test_a_build_must_be_compiled_from_these_sources(tmp_path):
    python = tmp_path / "python"
    with pytest.raises(RefusedError, match="has no Flo: run `make compile`"):
        check_build(python, is_smoke=False)

    def check(module, root):
        python.write_text(f"#!{sys.executable} -S\nprint({module!r}); print('{root}/cluster')")
        python.chmod(0o755)
        check_build(python, is_smoke=False)

    check("machine.so", ROOT)
    with pytest.raises(RefusedError, match="is not compiled"):
        check("machine.py", ROOT)
    with pytest.raises(RefusedError, match="has another cluster/"):
        check("machine.so", tmp_path)
