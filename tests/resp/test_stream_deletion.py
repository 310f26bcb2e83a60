"""XDEL at the front of a stream, which trims it, and elsewhere."""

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


def test_consumers_delete_what_they_finish_in_any_order(redis, flo):
    rng, ids = Random(2), list(range(1, 81))
    commands = [f"XADD a {n} f v" for n in ids]
    commands += ["XGROUP CREATE a g 0", "XREADGROUP GROUP g c COUNT 60 STREAMS a >"]
    rng.shuffle(ids)
    for n in ids:
        commands += rng.sample([f"XACK a g {n}", f"XDEL a {n}", "XPENDING a g"], 3)
        commands += ["XLEN a", "XREVRANGE a + - COUNT 2", f"XREAD COUNT 1 STREAMS a {n}"]
    for command in [*commands, "XADD a 80 f v"]:
        assert flo.call(command).raw == redis.call(command).raw, command
