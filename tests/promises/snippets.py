"""Finds the snippets and examples of earlier releases that no test of the present pages runs.

An index maps a kind and a path to digests. Those of releases are files, so collection needs no git.
"""

import json
import re
from hashlib import sha256
from pathlib import Path

from tests.docs.console import commands, commands_of
from tests.docs.in_order import runs_in_order
from tests.docs.pages import ROOT, blocks, page_id, pages
from tests.support.old_release import PINNED

INDEXES = Path(__file__).parent / "indexes"
LANGUAGES = ("python", "toml", "yaml")
PROCEDURES = (
    "docs/backup.md",
    "docs/operations",
    "docs/operate/backup.md",
    "docs/operate/membership.md",
)
IRONFLOW = ("docs/ironflow.md", "docs/compatibility/ironflow.md")
LEFT_OUT = {
    r"pip install |make( |$)|\. \.venv/bin/activate$": "it installs Flo",
    r"docker ": "it needs the image",
    r"eval ": "it needs an interactive shell",
    r"flo up( |$)": "it takes ports 9000 to 9002 until Ctrl-C",
    r"flo node (?!.*--print-config)": "it serves until it is stopped; the list has its options",
    r"FLO_CONFIG=client\.toml ": "its hosts are other machines; the file itself is tried",
    r"curl .*TriggerSync": "procedures.py runs it with its worker",
}
"""Commands that cannot run with the others of their page, by how they begin, and why."""


def digest(*texts):
    return sha256("\0".join(texts).encode()).hexdigest()[:10]


def blocks_of(page, root, language):
    """Without Ironflow's first worker, which runs until it is stopped, and agents, which need
    their libraries."""
    found = [block for block in blocks(page, root) if block.language == language]
    found = [block for block in found if "from flo.agents" not in block.text]
    return [block for block in found if not block.text.startswith("# greet.py")]


def old_commands(page, root):
    """The pages under examples/ only start programs that have cases of their own."""
    if any(page.is_relative_to(root / each) for each in (*PROCEDURES, "examples")):
        return []
    found = [each for block in blocks_of(page, root, "console") for each in commands(block)]
    return [each for each in found if not any(re.match(begin, each.text) for begin in LEFT_OUT)]


def index_of(root):
    index = {kind: {} for kind in (*LANGUAGES, "console", "procedure", "example")}

    def add(kind, place, digests):
        if digests:
            index[kind].setdefault(place, []).extend(digests)

    for page in pages(root):
        place = page_id(page, root)
        # Up to 0.12.0, a block with a file name was a program like any other.
        is_ordered = (root / "tests/docs/in_order.py").exists() and runs_in_order(page)
        # Such a page of a release can only run as a whole.
        has_snippets = root == ROOT or not is_ordered
        for language in LANGUAGES if has_snippets else ("toml", "yaml"):
            add(language, place, [digest(each.text) for each in blocks_of(page, root, language)])
        if has_snippets:
            found = commands_of(page) if root == ROOT else old_commands(page, root)
            add("console", place, [digest(each.text, each.expected) for each in found])
        code = [digest(each.text) for each in blocks(page, root) if each.language != "text"]
        if is_ordered:
            add("procedure", place, code)
        for procedure in PROCEDURES:
            if page.is_relative_to(root / procedure):
                add("procedure", procedure, code)
        if place in IRONFLOW:
            add("procedure", place, code[:2])
    for program in sorted((root / "examples").glob("[!_]*.py")):
        files = sorted(program.parent.glob(f"{program.stem}.*"))
        add("example", page_id(program, root), [digest(*map(Path.read_text, files))])
    return index


def read_index(version):
    return json.loads((INDEXES / f"{PINNED[version][:7]}.json").read_text())


def uncovered(kind, digests, indexes):
    """Commands depend on each other, so one page must have all of them in their order."""
    others = [each for index in indexes for each in index[kind].values()]
    if kind in ("console", "procedure"):
        is_covered = any(all(each in rest for each in digests) for rest in map(iter, others))
        return [] if is_covered else digests
    return [each for each in digests if not any(each in other for other in others)]


def to_run(*, everything):
    """Yields version, kind, path and digests. A snippet of several releases comes once."""
    covered = [] if everything else [index_of(ROOT)]
    for version in PINNED:
        index = read_index(version)
        for kind, places in index.items():
            for place, digests in places.items():
                if missing := uncovered(kind, digests, covered):
                    yield version, kind, place, missing
        covered.append(index)
