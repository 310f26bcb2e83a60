"""Random plans with serializable transactions, and what is noticed without their validation."""

import re
from collections import Counter

import pytest

from bench.chaos.histories.explain import Violation
from flo import FloError
from flo._kv_read_set import ReadSet
from flo._kv_transact import Attempts
from flo.kv_serializable import SerializableTransaction
from flo.wire.messages.run import ExpectedVersion
from tests.simulation.plan import SIZES, plan_of
from tests.simulation.transact_run import TransactRun

FIXED_SEEDS = 2
ABLATION_SEEDS = 30
AT_LEAST = {
    "committed": 50,
    "only read": 50,
    "repeated": 100,
    "unknown, applied": 1,
    "unknown, not applied": 1,
}


def run(seed, size):
    simulation = TransactRun(plan_of(seed, size))
    simulation.execute()
    return simulation.met


def test_fixed_seeds_meet_every_case():
    met = sum((run(seed, size) for seed in range(FIXED_SEEDS) for size in SIZES), Counter())
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size, fresh_or_named_seed):
    run(fresh_or_named_seed, size)


def validate_only(patch, is_kept):
    whole = SerializableTransaction._commit_request

    async def commit_request(txn):
        request = await whole(txn)
        if request is not None:
            kept = tuple(each for each in request.expected if is_kept(txn, each))
            request = request._replace(expected=kept)
        return request

    patch.setattr(SerializableTransaction, "_commit_request", commit_request)


def commits_validate_nothing(patch):
    validate_only(patch, lambda _txn, _read: False)


def commits_validate_only_what_they_write(patch):
    validate_only(patch, lambda txn, read: read.key in txn._changes)


def commits_do_not_validate_missing_keys(patch):
    validate_only(patch, lambda _txn, read: read.version)


def commits_do_not_notice_inserts(patch):
    whole = SerializableTransaction._commit_request

    async def commit_request(txn):
        request = await whole(txn)
        found = [each for read in txn._reads.used_ranges.values() for each in read.entries.items()]
        versions = tuple(ExpectedVersion(key, read.version) for key, read in found)
        return request and request._replace(expected=request.expected + versions)

    patch.setattr(SerializableTransaction, "_commit_request", commit_request)
    patch.setattr(ReadSet, "range_conditions", lambda _reads: ())


def ranges_of_results_are_not_validated(patch):
    async def are_consistent(_reads):
        return True

    patch.setattr(ReadSet, "_are_ranges_consistent", are_consistent)


def results_and_exceptions_are_not_validated(patch):
    async def is_consistent(_reads):
        return True

    patch.setattr(ReadSet, "is_consistent", is_consistent)


def unknown_outcomes_run_the_function_again(patch):
    whole = Attempts.end

    async def end(attempts, txn, *, has_failed):
        try:
            return await whole(attempts, txn, has_failed=has_failed)
        except FloError as error:
            if error.outcome != "unknown":
                raise
            return False

    patch.setattr(Attempts, "end", end)


@pytest.mark.parametrize(
    ("ablation", "words"),
    [
        (commits_validate_nothing, "lost update"),
        (commits_validate_only_what_they_write, "write skew"),
        (commits_do_not_validate_missing_keys, "lost update|skew"),
        (commits_do_not_notice_inserts, "lost update|write skew"),
        (ranges_of_results_are_not_validated, "read skew"),
        (results_and_exceptions_are_not_validated, "read skew"),
        (unknown_outcomes_run_the_function_again, "although it was repeated"),
    ],
)
@pytest.mark.nightly(after=2)
def test_each_protection_is_missed(ablation, words, monkeypatch):
    ablation(monkeypatch)

    def run_seeds():
        for seed in range(ABLATION_SEEDS):
            try:
                run(seed, 3)
            except Violation as violation:
                if re.search(words, str(violation)):
                    raise

    with pytest.raises(Violation):
        run_seeds()
