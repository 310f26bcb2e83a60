"""The benches of watches and expiry run to their end."""

import pytest
from click.testing import CliRunner

from bench.peers.etcd import ETCD
from bench.scenarios import expiry, watches

pytestmark = pytest.mark.nightly


def test_an_expiry_is_timed_in_both_layouts():
    result = CliRunner().invoke(expiry.main, ["--keys", "500"], catch_exceptions=False)
    assert result.output.count("reported after") == 2


def test_watches_are_measured_in_both_systems():
    if missing := ETCD.missing():
        pytest.skip(missing)
    arguments = ["--watches", "300", "--rounds", "1"]
    result = CliRunner().invoke(watches.main, arguments, catch_exceptions=False)
    assert result.output.count("CPU of another put") == 2
