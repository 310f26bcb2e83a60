"""Other modules named `flo` or `cluster`: the error names the clash, and the way out."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]


def said(folder: Path, *arguments: str, path: str = "") -> tuple[int, str]:
    """Runs Python in a folder, whose modules come first."""
    ended = subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        env=child_environment(PYTHONPATH=path or str(ROOT)),
        capture_output=True,
        text=True,
    )
    return ended.returncode, ended.stderr


def test_a_library_hides_the_server(tmp_path: Path) -> None:
    """Its directory cannot be left out, as it has the dependencies."""
    libraries = tmp_path / "site-packages"
    libraries.mkdir()
    (libraries / "cluster.py").write_text("")
    for command in ("node", "up"):
        code, errors = said(tmp_path, "-m", "flo.cli", command, path=f"{libraries}:{ROOT}")
        assert code == 3
        assert f"`import cluster` finds {libraries / 'cluster.py'}, not the package" in errors
        assert "Rename that module" in errors


def test_the_server_does_not_find_its_package(tmp_path: Path) -> None:
    (tmp_path / "flo").mkdir()
    (tmp_path / "flo" / "__init__.py").write_text("class FloClient: ...")
    code, errors = said(tmp_path, "-c", "import cluster")
    assert code == 1
    assert f"`import flo` finds {tmp_path / 'flo' / '__init__.py'}" in errors
    assert "install it in a separate environment" in errors


def test_the_official_sdk_was_installed_over_ours(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "flo", tmp_path / "flo", ignore=shutil.ignore_patterns("__pycache__"))
    (tmp_path / "flo" / "__init__.py").write_text("from .client import FloClient")
    (tmp_path / "flo" / "client.py").write_text("from .wire import encode")
    for program in ("import flo", "import cluster"):
        code, errors = said(tmp_path, "-c", program)
        assert code == 1
        assert "pip uninstall flo-python" in errors
