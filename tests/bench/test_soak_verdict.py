"""The verdict of `python -m bench soak` tells growth from warming up, spikes and cycles."""

import pytest

from bench.soak.verdict import Sample, complaints, raised, trends


def soak(figure, value_at, failures=()):
    """Two hours with a sample each minute."""
    return [
        Sample(
            at_s=60.0 * minute,
            operations=1000 * minute,
            failures=dict(failures),
            findings=["queue_full"] * (minute in (7, 8)),
            unit_s=0.2,
            figures={"node 1": {figure: value_at(minute)}},
        )
        for minute in range(1, 121)
    ]


def test_a_finding_is_reported_although_it_has_ended():
    samples = soak("threads", lambda _: 1)
    assert raised(samples) == "queue_full in 2 of 120 samples"
    assert raised(samples[8:]) == "none"


@pytest.mark.parametrize(
    ("figure", "value_at"),
    [
        ("memory MiB", lambda minute: 60 + min(minute, 55)),
        ("memory MiB", lambda minute: 500 if minute > 115 else 80),
        ("memory MiB", lambda minute: 500 - minute),
        ("memory MiB", lambda minute: 500 + minute / 10),
        ("log MB", lambda minute: 200 + 9 * (minute % 7)),
        ("CPU ms", lambda minute: minute),
    ],
)
def test_what_is_flat(figure, value_at):
    assert complaints(soak(figure, value_at)) == []


@pytest.mark.parametrize(
    ("figure", "value_at"),
    [
        ("memory MiB", lambda minute: 80 + minute / 20),
        ("memory MiB", lambda minute: 80 + 4 * (minute // 25)),
        ("descriptors", lambda minute: 60 + minute // 8),
        ("state MB", lambda minute: 20 + minute / 10 + minute % 5),
        ("CPU units/1000", lambda minute: 2 + minute / 50),
    ],
)
def test_what_grows(figure, value_at):
    assert complaints(soak(figure, value_at)) == [f"node 1: {figure} grew"]


def test_the_rise_is_that_of_the_second_half():
    (trend,) = trends(soak("threads", lambda minute: minute))
    assert (trend.median, trend.rise, trend.allowed) == (90, pytest.approx(60), 2)


def test_a_failed_operation_fails_the_soak():
    samples = soak("threads", lambda _: 9, {"watch (TimeoutError)": 2})
    assert complaints(samples) == ["watch (TimeoutError): 2 failed"]
