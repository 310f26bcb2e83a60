"""Strategies for the requests about limits and usage."""

from hypothesis import strategies as st

from flo.wire.limits import QUOTA_MAX, U16_MAX
from flo.wire.messages import usage

_NAME = st.binary(min_size=1, max_size=20).map(lambda name: name.replace(b"\x00", b"0"))
_LIMIT, _PARTITION = st.integers(0, QUOTA_MAX), st.integers(0, U16_MAX)
_OWN = {
    usage.QueueSetLimits: (_NAME, _NAME, st.none() | _LIMIT, st.none() | _LIMIT),
    usage.QueueUsageRead: (_NAME, _NAME),
    usage.NamespaceSetLimit: (_NAME, _PARTITION, _LIMIT),
    usage.NamespaceUsageRead: (_PARTITION, _NAME, _LIMIT),
}

V1_ONLY = st.one_of([st.builds(kind, *fields) for kind, fields in _OWN.items()])
TRIED_V1 = set(_OWN)
