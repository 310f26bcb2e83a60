"""The files and symbols that the design pages quote exist, and the pages stay short."""

import os
import re
from functools import cache

import pytest

from tests.docs.pages import ROOT
from tests.support.builds import interpreted_only

pytestmark = interpreted_only("a wheel has no DESIGN.md files")

WORDS_MAX = 35_000
PRODUCT = ("/bench/", "/cluster/", "/flo/", "/scripts/")
_PROSE = re.compile(rb'"""[^"]*(?:"(?!"")[^"]*)*"""|# .*')
_ONLY_WORDS = re.sub(rb"\W", b" ", bytes(range(256)))
_PATH = re.compile(r"[\w.-]+/[\w./-]*|\w+\.(?:py|md|toml|c)")
_DATA_FILE = re.compile(r"[\w-]+\.(?:json|lock|marks|mdb|sock)")
_SYMBOL = re.compile(r"[A-Za-z_]\w*(?:\.\w+)*")


@cache
def paths():
    """Files and folders, as "/flo/kv.py". Without git, which the quick tests do not need."""
    found = [f"/{name}" for name in os.listdir(ROOT)]
    for top in (*PRODUCT, "/docs/", "/tests/"):
        for parent, folders, files in os.walk(ROOT / top.strip("/")):
            folders[:] = {*folders} - {"__pycache__", "node_modules", "results"}
            found += [f"{parent.removeprefix(str(ROOT))}/{name}" for name in folders + files]
    return found


@cache
def path_ends():
    split = [each.split("/") for path in paths() for each in (path, path.removesuffix(".py"))]
    return {"/".join(parts[start:]) for parts in split for start in range(len(parts))}


@cache
def code_in(folders):
    """Without docstrings and comments, which may have the same outdated name as a page."""
    return [
        _PROSE.sub(b"", (ROOT / path[1:]).read_bytes())
        for path in paths()
        if path.startswith(folders) and path.endswith(".py")
    ]


def words_of(code):
    return set(code.translate(_ONLY_WORDS).decode().split())


@cache
def words_in(folders):
    return words_of(b" ".join(code_in(folders)))


@cache
def classes_in(folders):
    return [
        (name.decode(), code)
        for code in code_in(folders)
        for name in re.findall(rb"\nclass (\w+)", code)
    ]


def exists(quoted, folders):
    """A path may lack its first folders. `Class.member` must be in the module of that class."""
    if _PATH.fullmatch(quoted):
        return quoted.rstrip("/") in path_ends()
    if _DATA_FILE.fullmatch(quoted):
        return quoted in path_ends() or any(quoted.encode() in code for code in code_in(folders))
    if not _SYMBOL.fullmatch(quoted):
        return True
    first, *members = quoted.split(".")
    if members and (modules := [code for name, code in classes_in(folders) if name == first]):
        return any({*members} <= words_of(code) for code in modules)
    return all(name in words_in(folders) or name in path_ends() for name in (first, *members))


def missing(text, own_folder=()):
    quotes = re.findall(r"`([^`]+)`", re.sub(r"(?s)```.*?```", "", text))
    return [each for each in quotes if not (exists(each, PRODUCT) or exists(each, own_folder))]


def pages():
    names = [path for path in paths() if path.endswith(("/DESIGN.md", "/ARCHITECTURE.md"))]
    assert len(names) > 20
    return {name: (ROOT / name[1:]).read_text() for name in names}


def test_quoted_files_and_symbols_exist():
    checked = pages()
    del checked["/tests/unit/raft/DESIGN.md"]  # test_acceptance_list.py checks it
    assert not [
        f"{name}: {quoted}"
        for name, text in checked.items()
        for quoted in missing(text, os.path.dirname(name) if name.startswith("/tests/") else ())
    ]


@pytest.mark.parametrize(
    ("present", "absent"),
    [
        ("cluster/node.py", "cluster/nothing.py"),
        ("storage/wal", "raft/wal"),
        ("wal.py", "al.py"),
        ("members.json", "member.json"),
        ("RaftGroup", "RaftGroupOfOld"),
        ("RaftGroup.reconfigure", "RaftGroup.write_and_sync"),
    ],
)
def test_a_missing_file_or_symbol_is_noticed(present, absent):
    assert missing(f"See `{present}` and `{absent}`.") == [absent]


def test_the_design_pages_stay_short():
    """They have purpose, invariants, formats and reasons, and do not repeat code or manual."""
    assert sum(len(text.split()) for text in pages().values()) <= WORDS_MAX
