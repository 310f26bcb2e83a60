"""Pictures of saved rows."""

import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.load.rows import row
from bench.load.window import WindowResult
from bench.scenarios.pairing import PairedResult, paired
from bench.scenarios.results import header, save
from tests.bench.kit import RUN


def saved(path: Path, *operations: str) -> Path:
    rows = [
        row("flo", operation, "leaders", outstanding, [sample])
        for operation in operations
        for outstanding, sample in (
            (1, WindowResult(3.0, 0.1, [0.001] * 300, by_second=[100, 0, 200])),
            (64, WindowResult(0.5, 0.1, [0.002] * 300)),
            (4_096, WindowResult(3.0, 0.1, errors=7, by_second=[0, 0, 0])),
        )
    ]
    save(path, header("run", {}), rows)
    return path


def test_several_files_are_one_picture(tmp_path: Path) -> None:
    files = [saved(tmp_path / "old.json", "put"), saved(tmp_path / "new.json", "put", "get")]
    picture = tmp_path / "both.svg"
    ended = CliRunner().invoke(main, ["plot", *map(str, files), "--out", str(picture)])
    assert ended.exit_code == 0, ended.output
    drawn = picture.read_text()
    for label in ("old flo put leaders 128 B", "new flo get leaders 128 B", "dotted: p99"):
        assert label in drawn


def test_ratios_of_several_files_are_one_picture(tmp_path):
    files, picture = [tmp_path / "compiled.json", tmp_path / "interpreted.json"], tmp_path / "r.svg"
    for path, ours, disturbed in zip(files, (350, 80), (0, 1), strict=True):
        samples = {
            "flo": [WindowResult(1, 1, [0.001] * ours)],
            "etcd": [WindowResult(1, 1, [0.004] * 100)],
        }
        own, other = (row(name, "put", "leaders", 64, each) for name, each in samples.items())
        other["paired"] = paired(PairedResult(samples, disturbed=disturbed), "flo", "etcd")
        save(path, header("peers", {}), [own, other])
    ended = CliRunner().invoke(main, ["plot", *map(str, files), "--ratios", f"--out={picture}"])
    assert ended.exit_code == 0, ended.output
    drawn = picture.read_text()
    for text in ("put / etcd, 64", "put / etcd (interpreted), 64", ">3.50<", ">0.80<", "stolen"):
        assert text in drawn


def test_a_file_without_ratios_is_refused(tmp_path):
    path = saved(tmp_path / "run.json", "put")
    ended = CliRunner().invoke(main, ["plot", str(path), "--ratios", f"--out={tmp_path}/r.svg"])
    assert ended.exit_code == 2
    assert "contain no ratios" in ended.output


def test_endurance_is_drawn_over_time(tmp_path: Path) -> None:
    path, picture = tmp_path / "long.json", tmp_path / "long.svg"
    save(path, header("endurance", {}), RUN)
    ended = CliRunner().invoke(main, ["plot", str(path), "--out", str(picture)])
    assert ended.exit_code == 0, ended.output
    assert "disk of the fullest" in picture.read_text()


def test_without_the_library_a_run_does_not_even_begin(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    ended = CliRunner().invoke(main, ["run", "--plot", str(tmp_path / "run.svg")])
    assert ended.exit_code == 1
    assert "pip install" in ended.output
