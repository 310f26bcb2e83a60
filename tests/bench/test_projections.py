"""`python -m bench projections`, briefly. It checks by itself that no event is lost or doubled."""

from bench.commands import projections
from tests.bench.kit import rows_of


def test_each_part_gets_all_its_events(tmp_path, monkeypatch):
    monkeypatch.setattr(projections, "_PROJECTIONS", {"SDK": ("sdk-keys", "sdk", 1)})
    monkeypatch.setattr(projections, "_SUBSCRIBERS", {"sockets": ("socket", 1)})
    monkeypatch.setattr(projections, "_REBUILT", {"App": "app-keys"})
    rows = rows_of(tmp_path, "projections --events 20 --subscribers 3 --rebuilt 100")
    assert [(row["table"], row["events"]) for row in rows] == [
        ("projection", 20),
        ("3 subscribers", 20),
        ("rebuild", 10),
        ("rebuild", 100),
    ]
