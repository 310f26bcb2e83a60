"""Chains of upcasters."""

from dataclasses import dataclass

import pytest

from flo import App, Event, UpcastError, Upcasters, ValidationError


@dataclass
class Paid:
    cents: int
    currency: str


def chain() -> Upcasters:
    upcasters = Upcasters()

    @upcasters.register("paid", from_version=2)
    def add_currency(data):
        return Paid(data["cents"], "EUR")

    @upcasters.register("paid", from_version=1)
    def to_cents(data):
        data["cents"] = 100 * data.pop("euros")
        return data

    return upcasters


def paid(data, version: int, name: str = "paid") -> Event:
    return Event("e1", name, data, 5, schema_version=version, metadata={"trace": "a"})


def test_an_event_passes_the_upcasters_from_its_version_on():
    old, new = paid({"euros": 3}, 1), paid({"cents": 300, "currency": "EUR"}, 3)
    assert chain().apply(old) == chain().apply(paid({"cents": 300}, 2)) == new
    assert old.data == {"euros": 3}
    assert (chain().latest_version("paid"), chain().latest_version("sent")) == (3, 1)


@pytest.mark.parametrize("event", [paid(1, 3), paid(1, 4), paid(1, 1, "sent")])
def test_other_events_are_unchanged(event):
    assert chain().apply(event) is event


def test_a_gap_is_named_and_spares_later_versions():
    upcasters = chain()
    upcasters.register("paid", from_version=4)(lambda data: [data])
    with pytest.raises(UpcastError, match=r"e1 \(paid\) from version 3 to 5: .* from_version=3"):
        upcasters.apply(paid({"euros": 3}, 1))
    assert upcasters.apply(paid(1, 4)).data == [1]


@pytest.mark.parametrize(
    ("code", "cause"),
    [
        (lambda data: data["lost"], "KeyError: 'lost'"),
        (lambda data: data.update(a=1), "has returned None"),
        (lambda data: {"a": object()}, "the data"),
    ],
)
def test_a_failure_names_event_version_and_cause(code, cause):
    upcasters = Upcasters()
    upcasters.register("paid", from_version=1)(code)
    with pytest.raises(UpcastError, match=rf"e1 \(paid\) from version 1: .*{cause}"):
        upcasters.apply(paid({}, 1))


def test_mistakes_are_refused_when_they_are_made():
    async def later(data):
        return data

    for mistake, call in {
        "two upcasters from version 1": lambda: chain().register("paid", from_version=1)(dict),
        "from_version": lambda: chain().register("paid", from_version=0),
        "pass the full event name": lambda: chain().register("order.*", from_version=1),
        "not async": lambda: chain().register("sent", from_version=1)(later),
        "expected a flo.Upcasters": lambda: App(edition=2, upcasters=[dict]),
    }.items():
        with pytest.raises(ValidationError, match=mistake):
            call()
