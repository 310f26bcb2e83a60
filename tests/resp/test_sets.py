"""Random draws in scripts, whose effects are run a second time from the log."""

_POPS = b"""
local taken = redis.call('SPOP', KEYS[1], 5)
redis.call('SRANDMEMBER', KEYS[1], 3)
redis.call('SADD', KEYS[2], unpack(taken))
taken[6] = redis.call('SPOP', KEYS[1])
return taken
"""


def test_a_script_has_popped_what_it_returns(flo):
    members = {b"m%d" % each for each in range(400)}
    flo.call("SADD s", *members)
    flo.send([(b"EVAL", _POPS, b"2", b"s", b"t")] * 10)
    taken = [member for _ in range(10) for member in flo.read().texts]
    assert len(set(taken)) == 60
    assert set(flo.call("SMEMBERS s").texts) == members - set(taken)
    assert set(flo.call("SMEMBERS t").texts) == set(taken) - set(taken[5::6])
