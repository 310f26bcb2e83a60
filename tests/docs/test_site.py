"""`make site` builds the manual without a warning, and the result needs no other host."""

import json
import re
import subprocess
import sys
from importlib.util import find_spec

from tests.docs.pages import ROOT
from tests.support.prerequisites import require


def test_the_site_is_built(tmp_path):
    require(find_spec("material"), "MkDocs with its Material theme, which `make site` installs")
    command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    index = json.loads((tmp_path / "search" / "search_index.json").read_text())
    assert "reference/cli/#flo-kv-set" in {each["location"] for each in index["docs"]}
    assert "[NX|XX]" in (tmp_path / "reference" / "redis-commands" / "index.html").read_text()
    page = (tmp_path / "index.html").read_text()
    assert not re.findall(r'<(?:link|script|img)\b[^>]*(?:href|src)="(?:https?:)?//[^"]*', page)
