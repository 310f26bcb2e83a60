"""The commands of docs/operate/backup.md."""

import pytest

from tests.docs.backup import run_cases, run_continuous
from tests.docs.pages import ROOT

PAGE = ROOT / "docs" / "operate" / "backup.md"
CONTINUOUS = ("Continuous backup", "Restore to yesterday 14:05")
LAST = "One node left"


@pytest.mark.early
@pytest.mark.timeout(900)
def test_the_cases(programs, tmp_path):
    run_cases(PAGE, CONTINUOUS, LAST, programs, tmp_path)
    uploaded = [each.read_bytes() for each in (tmp_path / "storage").rglob("*") if each.is_file()]
    assert uploaded
    assert not any(b"greeting" in each for each in uploaded), "the upload is not encrypted"


@pytest.mark.timeout(300)
async def test_back_to_yesterday(programs, tmp_path):
    await run_continuous(PAGE, CONTINUOUS, programs, tmp_path)
