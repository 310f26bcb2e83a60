"""Hooks of MkDocs, for Markdown that is written for GitHub too."""

import re


def on_page_content(html, **_):
    """GitHub needs `\\|` for a bar in a table, even in code, where MkDocs keeps the backslash."""
    return re.sub(r"<td\b.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
