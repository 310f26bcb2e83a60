"""XDEL, which Flo serves for the oldest entries of a stream."""

from random import Random


def test_the_oldest_entries_are_deleted_as_in_redis(redis, flo):
    rng = Random(1)
    commands = ["XDEL a x", "SET s 1", "XDEL s x", *(f"XADD a {2 * n} f v" for n in range(1, 41))]
    commands += ["XGROUP CREATE a g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS a >", "XDEL a 2 x"]
    for last in range(1, 90, 7):
        # Odd ids never existed, and most of the others are gone already.
        ids = [*range(last + 1), rng.randrange(last), 999]
        rng.shuffle(ids)
        commands += [f"XDEL a {' '.join(map(str, ids))}", "XLEN a", "XRANGE a - +"]
        commands += ["XREADGROUP GROUP g c COUNT 1 STREAMS a >", "XREADGROUP GROUP g c STREAMS a 0"]
    for command in [*commands, "EXISTS a", "XADD a 80 f v"]:
        assert flo.call(command).raw == redis.call(command).raw, command


def test_a_later_entry_is_refused_and_nothing_is_deleted(flo):
    for n in (1, 2, 3):
        flo.call(f"XADD a {n} f v")
    assert b"at its front only" in flo.call("XDEL a 1 3").text
    assert flo.call("XLEN a").raw == b":3\r\n"
