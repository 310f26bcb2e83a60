"""Two clusters that meet the same random events: one as in the product, and one whose replicas
leave every append and all counting to the library.

After each event their logs, commit indexes and messages in progress must be equal. So each replica
always gets the same messages as its twin. Only leaders are ticked, and an election is an event:
the library draws a new election deadline for each append, so the twins' timers would differ.
"""

from collections import Counter, defaultdict
from math import inf
from random import Random

from cluster.raft.library import use_clock
from cluster.raft.types import NotNowError
from tests.support.memory_files import Crash
from tests.unit.raft.kit import Cluster, Member, small_messages

OWN_COPY = "the leader's own copy counts only when it is synced"
OTHER_ID = "a replica with another id is not the voter"
LOST_DISK = "the acknowledgements of a replica are forgotten when its successor answers"
DIFFERENCES = frozenset((OWN_COPY, OTHER_ID, LOST_DISK))
"""Where Flo counts less than the library on purpose. The library is told of each."""

EVENTS = 1000


class LibraryMember(Member):
    """A replica without the fast paths. Its library knows other replicas by node and number."""

    def __init__(self, cluster, config, differences):
        self._differences = differences
        self.met = Counter()
        super().__init__(cluster, config)

    def start(self, *, applied_index=0):
        super().start(applied_index=applied_index)
        group = self.group
        group._inbound._follow = self._follow
        group._count = self._count
        self._send_on, group.followers.on_reply = group.followers.on_reply, self._on_reply
        self._library = group._core._library
        self._counted_term = 0

    def _follow(self, leader, append):
        self.met["entries of fast appends"] += len(append.entries)
        self.group._inbound._compare(leader, append)

    def _peer(self, node, number):
        return node + 100 * number if OTHER_ID in self._differences else node

    def _matched(self):
        """The library prepares its table only for the voters of the election."""
        if self._counted_term != self.group.term:
            self._counted_term = self.group.term
            self._library._SyncObj__raftMatchIndex = defaultdict(int)
            self._numbers = {}
        return self._library._SyncObj__raftMatchIndex

    def _on_reply(self, node, reply, number):
        self._send_on(node, reply, number)
        matched, former = self._matched(), self._numbers.get(node, number)
        self._numbers[node] = number
        if former != number and LOST_DISK in self._differences:
            matched[self._peer(node, former)] = 0
        message = {"next_node_idx": reply.next_index, "reset": False, "success": reply.success}
        self.group._core.receive(self._peer(node, number), {"type": "next_node_idx", **message})

    def _count(self):
        library, core = self._library, self.group._core
        voters = self.group.members.current.voters
        self._matched()
        library.set_peers(tuple(self._peer(*each) for each in voters if each != self.replica))
        library._SyncObj__lastResponseTime = defaultdict(lambda: inf)  # It must not resign.
        library._SyncObj__raftCommitIndex = core.commit_index
        if OWN_COPY in self._differences:
            core._journal.visible_last = self.log.durable_index
        use_clock(self.cluster.clock.monotonic)
        library.doTick(0.0)
        core._journal.end_message()
        self.met["commit by counting"] += library._SyncObj__raftCommitIndex > core.commit_index
        core.commit(library._SyncObj__raftCommitIndex)


class Events:
    """Random events in one cluster. Equal seeds give equal events while the clusters are equal."""

    def __init__(self, seed, differences=None):
        """With `differences`, the replicas are those of the library."""
        self._rng = Random(seed)
        size, founders = ((3, 3), (5, 5), (4, 3), (2, 1), (5, 4), (3, 2))[seed % 6]
        config = small_messages(self._rng.choice((1, 20, 1000)))
        self.cluster = cluster = Cluster(size, config=config, connected=False, founders=founders)
        if differences is not None:
            for node, member in cluster.members.items():
                cluster.members[node] = LibraryMember(cluster, member.config, differences)
        cluster.connect_all()
        self.met = Counter()
        self._weights = {
            self._deliver: 40,
            self._turn: 25,
            self._turn_without_sync: 12,
            self._propose: 10,
            self._round: 6,
            self._tick: 5,
            self._reconnect: 3,
            self._lose_message: 3,
            self._repeat_message: 2,
            self._reconfigure: 2,
            self._campaign: 1.5,
            self._isolate: 1,
            self._compact: 1,
            self._install: 2,
            self._crash: 0.5,
            self._lose_disk: 0.5,
        }

    def next(self):
        """Makes one event at a random replica, or at a leader; returns its name."""
        members = list(self.cluster.members.values())
        leaders = [each for each in members if each.group.is_leader]
        (event,) = self._rng.choices(list(self._weights), list(self._weights.values()))
        if not leaders and self._rng.random() < 0.1:
            event = self._campaign
        member = self._rng.choice(members)
        event(member, self._rng.choice(leaders) if leaders else None)
        return event.__name__.strip("_")

    def state(self):
        state = {f"link {link}": queue for link, queue in self.cluster.links.items()}
        for node, member in self.cluster.members.items():
            log, group = member.log, member.group
            entries = log.entries(log.first_index, log.last_index + 1)
            state |= {
                f"log of node {node}": [(each.index, each.term, each.data) for each in entries],
                f"commit index of node {node}": (group._core.commit_index, log.hard_state.commit),
                f"role of node {node}": (
                    group.term,
                    group.role,
                    group.leader,
                    group.members.current,
                ),
            }
        return state

    def _busy_link(self):
        busy = [link for link, queue in self.cluster.links.items() if queue]
        return self._rng.choice(busy or list(self.cluster.links))

    def _deliver(self, _member, _leader):
        self.cluster.deliver(*self._busy_link(), self._rng.choice((1, 1, 2, None)))

    def _lose_message(self, _member, _leader):
        del self.cluster.links[self._busy_link()][:1]

    def _repeat_message(self, _member, _leader):
        queue = self.cluster.links[self._busy_link()]
        queue[:0] = queue[:1]

    def _turn(self, member, _leader):
        member.turn()

    def _turn_without_sync(self, member, leader):
        (leader or member).turn_without_sync()

    def _round(self, _member, _leader):
        self.cluster.run(rounds=1, step_s=0, ticking=())

    def _tick(self, _member, leader):
        if leader:
            self.cluster.clock.now += leader.config.heartbeat_s / 2
            leader.tick()

    def _propose(self, _member, leader):
        if leader:
            leader.propose(*(self._rng.randbytes(8) for _ in range(self._rng.randint(1, 3))))

    def _campaign(self, member, _leader):
        if not member.group.is_leader:
            member.group._inbound._start_election("the test wants it")

    def _reconfigure(self, member, leader):
        """One voter comes or goes; all other nodes are learners."""
        if leader:
            voters = set(leader.group.members.current.voters)
            lost = voters - {each.replica for each in self.cluster.members.values()}
            voters = voters - {min(lost)} if lost else voters ^ {member.replica}
            nodes = sorted(each.node for each in voters)
            try:
                leader.reconfigure(nodes, [at for at in self.cluster.ids if at not in nodes])
            except NotNowError:
                return
            self.met["voters changed"] += 1

    def _isolate(self, member, leader):
        self.cluster.isolate(self._rng.choice((member, leader or member)).node_id)

    def _reconnect(self, _member, _leader):
        self.cluster.connect_all()

    def _compact(self, member, _leader):
        member.log.compact(max(member.log.base_index, member.group.applied_index))

    def _install(self, _member, leader):
        for node in leader.group.needing_snapshot if leader else ():
            member, base = self.cluster[node], leader.log.base_index
            if member.group._core.commit_index < base and not member.log.term_at(base):
                member.install(base, leader.log.base_term)
                self.met["snapshot installed"] += 1

    def _crash(self, member, _leader):
        member.crash(self._rng.choice((Crash.SYNCED, Crash.PROCESS)))
        member.start()

    def _lose_disk(self, member, _leader):
        """Only while all replicas agree on at least three voters, and none of those is lost."""
        members = self.cluster.members.values()
        known = {each.group.members.current.voters for each in members}
        voters = known.pop()
        if not known and len(voters) >= 3 and set(voters) <= {each.replica for each in members}:
            member.lose_disk()
            self.cluster.connect_all()
            self.met["disk lost"] += 1


def compare(seed, differences=DIFFERENCES):
    """Raises AssertionError at the first difference. Returns how often each case was met."""
    flo, library = Events(seed), Events(seed, differences)
    for number in range(EVENTS):
        name = flo.next()
        library.next()
        ours, theirs = flo.state(), library.state()
        for what in sorted(ours, key=lambda each: each.startswith("link")):
            assert ours[what] == theirs[what], (
                f"seed {seed}, event {number} ({name}): the {what} differs:"
                f" {ours[what]} in Flo, {theirs[what]} in the library"
            )
    return sum((each.met for each in library.cluster.members.values()), flo.met)
