"""`python -m bench ironflow`, briefly."""

from bench.commands.ironflow import SYSTEMS
from bench.scenarios import ironflow_program
from tests.bench.kit import rows_of


def test_functions_complete_what_the_server_counts(tmp_path):
    assert SYSTEMS["flo"].module == ironflow_program.__name__
    options = "--workloads five --outstanding 2 --seconds 0.1 --warmup 0 --repetitions 1 --nodes 1"
    (row,) = rows_of(tmp_path, f"ironflow {options}")
    assert row["completed"] >= 2
