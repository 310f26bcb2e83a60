"""What a terminal shows and a pipe does not."""

import os

import pytest

from flo.cli.common import output


@pytest.mark.parametrize(("columns", "shown"), [(40, 28), (20, 20), (200, 100)])
def test_long_names_are_shortened_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], columns: int, shown: int
) -> None:
    name = "a" * 50 + "z" * 50
    rows = [(name, 1), ("short", 2)]
    output.print_table(("QUEUE", "READY....."), rows, align=("<", ">"))
    assert name in capsys.readouterr().out
    monkeypatch.setattr(output, "is_terminal", lambda _: True)
    monkeypatch.setattr(
        output.shutil, "get_terminal_size", lambda **_: os.terminal_size((columns, 24))
    )
    output.print_table(("QUEUE", "READY....."), rows, align=("<", ">"))
    _, first, second = capsys.readouterr().out.splitlines()
    cell = first.split()[0]
    assert len(cell) == shown
    assert cell[0] == "a"
    assert cell[-1] == "z"
    assert len(first) == len(second) == shown + 12
