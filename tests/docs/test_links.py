"""Links between Markdown files lead somewhere, and so do the pages that code and messages name."""

import re
from functools import cache

from tests.docs.pages import ROOT, anchors, links, page_id
from tests.support.builds import interpreted_only

FOLDERS = ("bench", "cluster", "deploy", "docs", "examples", "flo", "scripts", "tests")
GUIDE_WORDS_MAX = 35_730
LIMITS_WORDS_MAX = 25_000
_PAGE = re.compile(r"(?<![\w/])docs/[\w/-]+\.md(?:#[\w-]+)?")
_OWN_PAGES = ("tests/docs/", "tests/promises/")
"""These tests make up pages, and name those of earlier releases."""


@cache
def files():
    """Without git, which the quick tests do not need."""
    found = [*ROOT.glob("*.md"), *(path for each in FOLDERS for path in (ROOT / each).rglob("*"))]
    skipped = {"__pycache__", "node_modules", "results"}
    return [
        path for path in found if path.is_file() and not skipped & {*path.relative_to(ROOT).parts}
    ]


def leads_somewhere(link, start):
    name, _, anchor = link.partition("#")
    target = start.parent / name if name else start
    return target.exists() and (not anchor or target.suffix != ".md" or anchor in anchors(target))


@interpreted_only("a wheel has no DESIGN.md files")
def test_links_lead_somewhere():
    found = [(page, link) for page in files() if page.suffix == ".md" for link in links(page)]
    assert found
    assert not [
        f"{page_id(page)}: {link}" for page, link in found if not leads_somewhere(link, page)
    ]


def test_the_pages_that_files_name_exist():
    found = [
        (page_id(path), link)
        for path in files()
        if not page_id(path).startswith(_OWN_PAGES) and b"docs/" in (content := path.read_bytes())
        for link in _PAGE.findall(content.decode(errors="replace"))
    ]
    assert found
    assert not [each for each in found if not leads_somewhere(each[1], ROOT / "README.md")]


def test_a_missing_page_or_heading_is_noticed():
    start = ROOT / "docs" / "README.md"
    assert leads_somewhere("reference/cli.md#flo-kv-set", start)
    assert not leads_somewhere("reference/cli.md#flo-kv-nothing", start)
    assert not leads_somewhere("reference/nothing.md", start)


def test_the_index_leads_to_every_page():
    docs = ROOT / "docs"
    indexes = (docs / "README.md", docs / "reference" / "python.md")
    linked = {
        (each.parent / link.partition("#")[0]).resolve() for each in indexes for link in links(each)
    }
    assert not {page_id(page) for page in {*docs.rglob("*.md")} - linked - {indexes[0]}}


def test_the_guide_stays_short():
    """Details belong in docs/reference/, which does not count."""
    patterns = (
        "README.md",
        "docs/*.md",
        "docs/functions/*.md",
        "docs/data/*.md",
        "docs/operate/*.md",
    )
    pages = [page for pattern in patterns for page in ROOT.glob(pattern)]
    assert sum(len(page.read_text().split()) for page in pages) <= GUIDE_WORDS_MAX


def test_the_limits_pages_stay_short():
    """Reasons belong beside the code, and old behaviour in docs/reference/earlier-levels.md."""
    pages = list(ROOT.glob("docs/reference/limits/**/*.md"))
    assert pages
    assert sum(len(page.read_text().split()) for page in pages) <= LIMITS_WORDS_MAX
