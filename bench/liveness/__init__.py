"""Elections and failover of Flo and etcd, while distance and slow disks last.

A cell is a round trip and a sync time. It gets a new cluster of three processes with default
settings, and both delays apply from their start, to both systems by the same means (`delays.py`).

1. The cluster settles: each Raft group has the leader that it will keep, and has taken a write.
   Flo has a group for each partition, etcd has one.
2. Each group gets four writes a second, through the nodes in turn, whether or not the earlier ones
   are answered. After a warm-up, the growth of all terms is the number of elections.
3. The node that leads most groups gets SIGKILL. Each group now also gets a write every 50 ms,
   through the survivors in turn. Failover ends when each group has acknowledged one of these, so
   no client's timeout or backoff is part of it.

A write needs a round trip and a follower's sync. A faster one shows that a delay is not in force,
and ends the run with an error.
"""
