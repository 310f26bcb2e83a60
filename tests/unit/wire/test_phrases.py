"""The message texts that released programs match, or that run histories store, never change."""

import pytest

from cluster.findings.partitions import AWAITS_COPY
from cluster.gate import refusals
from cluster.primitives.runs.refusals import disabled, no_function
from cluster.protocols.resp import errors as redis_errors
from cluster.state.errors import CorruptState
from cluster.util.failure import DAMAGED, ApplyFailure
from flo.exceptions import StepError, ValidationError
from flo.functions._runtime.interruption.time_limits import TIMEOUT_ERROR
from flo.functions._store.values import Codec
from flo.wire import phrases
from flo.wire.messages.access import READ
from flo.wire.run_terms import TASK_OVER


def test_the_phrases_are_those_of_the_releases():
    assert {name: value for name, value in vars(phrases).items() if name.isupper()} == {
        "PERMISSION_NEEDED": "needs the right",
        "ALL_NAMESPACES": "all namespaces",
        "TLS_ONLY": "speaks TLS alone",
        "NEVER_FITS": "send less at once",
        "NOT_RUN": "not run:",
        "OUTCOME_UNKNOWN": "outcome unknown:",
        "SCRIPT_TOO_LONG": "script ran too long",
        "CROSS_PARTITION": "different partitions",
        "UNSUPPORTED": "is not served by Flo:",
        "VALUE_LIMIT": "value_bytes_max",
        "TRANSIENT_REDIS_ERRORS": ("outcome unknown:", "TRYAGAIN ", "BUSY "),
        "DISABLED": b" is disabled: ",
        "UNDEFINED": b" is not defined: ",
        "STEP_PATCHED": b"step %d was: ",
        "STEP_FAILED": " failed: ",
        "STEP_TRACEBACK": b"In the step",
        "INPUT_OF": "the input of",
        "ENDPOINT": "the endpoint",
        "OLD_RANGE_ERROR": "of {value}: 0 to {most} allowed",
    }
    assert TASK_OVER == b"the task did not end within the longest time that its function allows"
    assert TIMEOUT_ERROR == b"TimeoutError: it took longer than its timeout of "


def test_the_reason_of_a_stopped_replica():
    damage = CorruptState("x")
    assert ApplyFailure(damage, 7, 7).reason == "CorruptState: x (while applying entry 7)"
    assert ApplyFailure(damage, 7, 9).reason == f"{DAMAGED} x (while storing entries 7 to 9)"
    assert AWAITS_COPY == "its state is damaged; it gets a copy from the other replicas"


def test_permission_errors():
    assert (
        "needs the right read in all namespaces" in refusals.forbidden("k", "x", READ, None).message
    )
    assert "'default'" in refusals.forbidden("k", "x", READ, b"default").message


def test_redis_errors_begin_with_the_outcome():
    lost, invalid = refusals.answer_lost("x"), refusals.malformed("x")
    assert redis_errors.refused(lost, may_repeat=False).startswith(b"-ERR outcome unknown:")
    assert redis_errors.refused(invalid, may_repeat=False).startswith(b"-ERR not run:")


def test_errors_in_run_histories():
    assert disabled(b"f")[1] == b"'f' is disabled: enable it first"
    assert no_function(b"f", b"x")[1] == b"the function 'f' is not defined: x"
    assert str(StepError("s", "KeyError: 1")) == "s failed: KeyError: 1"
    for data in (b'"text"', b"{"):
        with pytest.raises(ValidationError, match=r"^the input of f\b"):
            Codec(int).decode(data, f"{phrases.INPUT_OF} f")
