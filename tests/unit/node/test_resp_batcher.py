"""Commands of several Redis clients in one request."""

from cluster.config.node import Limits
from cluster.gate.refusals import TOO_MANY_CALLS
from cluster.protocols.resp.batcher import JOINED_MAX, CommandBatcher
from cluster.protocols.resp.client import Keyspace
from cluster.protocols.resp.in_flight import InFlightRequests
from cluster.protocols.resp.steps import request
from flo.wire.resp import decode_reply
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.redis_bench import words_of


def answers_to(cluster, *commands):
    """Each command begins with the number of its database."""
    node, answers = cluster.nodes[1], [[] for _ in commands]
    pool = CommandBatcher(node.router, node.callbacks.append, InFlightRequests(node.dispatcher))
    for command, given in zip(commands, answers, strict=True):
        number, *words = words_of(command)
        space = Keyspace(b"redis" + number, len(cluster.replicas))
        pool.run(
            request(space, space.partition, tuple(words), writes=words[0] != b"GET"), given.append
        )
    cluster.settle()
    return [decode_reply(*each.replies) if len(each) == 1 else each for (each,) in answers]


def test_clients_of_one_database_share_a_log_command():
    cluster = SmallCluster(owners=(1,), nodes=(1,))
    answers_to(cluster, "0 SET opens session")
    partition = cluster.nodes[1].partitions[0]
    before = partition.commands_applied
    answers = answers_to(cluster, *["0 INCR n", "1 DECR n"] * (JOINED_MAX + 2))
    assert answers == [each for n in range(1, JOINED_MAX + 3) for each in (n, -n)]
    assert partition.commands_applied - before == 4


def test_those_behind_a_large_reply_run_once():
    cluster = SmallCluster()
    answers = answers_to(cluster, "1 SETRANGE k 299999 x", "1 GETEX k", "1 INCR n", "1 INCR n")
    assert answers == [300_000, bytes(299_999) + b"x", 1, 2]


def test_a_refusal_reaches_all():
    cluster = SmallCluster(limits=Limits(calls_max=1))
    answers = answers_to(cluster, "0 GET a", "1 GET a", "1 GET b")
    assert answers == [None, TOO_MANY_CALLS, TOO_MANY_CALLS]
