"""Turns help texts and docstrings into Markdown."""

import re
from collections.abc import Iterable, Sequence

_CODE = re.compile(r"(`[^`]*`)")
_PAGE = re.compile(r"\bdocs/([\w/-]+\.md(?:#[\w-]+)?)")
_OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]*[a-z]")


def prose(text: str, docs: str = "..") -> str:
    """Escapes markup outside code spans, and links the manual's pages, which are in `docs`."""
    parts = _CODE.split(text)
    for at in range(0, len(parts), 2):
        escaped = re.sub(r"([*\\])", r"\\\1", parts[at]).replace("<", "&lt;")
        escaped = _OPTION.sub(r"`\g<0>`", escaped)
        parts[at] = _PAGE.sub(rf"[\g<0>]({docs}/\1)", escaped)
    return "".join(parts)


def code(*names: str) -> str:
    return ", ".join(f"`{name}`" for name in names if name)


def fenced(language: str, text: str) -> str:
    return f"```{language}\n{text}\n```"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Empty without rows."""
    lines = [_row(row) for row in rows]
    return "\n".join([_row(header), "|---" * len(header) + "|", *lines]) if lines else ""


def paragraphs(parts: Iterable[str]) -> str:
    return "\n\n".join(filter(None, parts))


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(' '.join(cell.split()) for cell in map(_without_bars, cells))} |"


def _without_bars(cell: str) -> str:
    return cell.replace("|", "\\|")
