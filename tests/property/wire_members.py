"""Strategies for the requests about members."""

from hypothesis import strategies as st

from flo.wire.messages import member as members
from flo.wire.messages.comparison import ReplicasCompare

_ZONE = st.tuples(st.integers(1, members.NODE_ID_MAX), st.binary(max_size=64))
_OWN = {
    members.MembersChange: (
        st.integers(members.REMOVE, members.UNDRAIN_MACHINE),
        st.integers(0, members.NODE_ID_MAX),
        st.integers(0, members.REPLICATION_MAX),
        st.lists(_ZONE, max_size=3).map(tuple),
        st.booleans(),
    ),
    members.ClusterFreeze: (st.booleans(), st.integers(0, 2**63 - 1)),
    members.MembersRead: (),
    ReplicasCompare: (st.integers(0, 65_535), st.integers(0, 65_535), st.integers(0, 2**64 - 1)),
    members.NodeCompact: (st.integers(1, members.NODE_ID_MAX), st.booleans()),
}

V1_ONLY = st.one_of([st.builds(kind, *fields) for kind, fields in _OWN.items()])
TRIED_V1 = set(_OWN)
