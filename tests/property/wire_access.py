"""Strategies for the requests about keys."""

from hypothesis import strategies as st

from flo.wire.messages import access

_NAME = st.binary(min_size=1, max_size=access.KEY_NAME_BYTES_MAX)
_TEXT = st.binary(max_size=64)
_LIMIT = st.integers(1, access.PAGE_MAX)
_DIGEST = st.binary(min_size=32, max_size=32)
_TTL = st.integers(0, access.KEY_TTL_MS_MAX)
_OWN = {
    access.AccessKeyCreate: (_NAME, _DIGEST, st.integers(1, 3), _TEXT, _TTL, st.booleans()),
    access.AccessKeyRemove: (_NAME,),
    access.SetAuthRequired: (st.booleans(),),
    access.AccessKeyList: (_TEXT, _LIMIT),
    access.AuditRead: (_TEXT, _LIMIT),
}

COMMON = st.builds(access.Auth, st.binary(max_size=access.KEY_BYTES_MAX))
V1_ONLY = st.one_of([st.builds(kind, *fields) for kind, fields in _OWN.items()])
TRIED = {access.Auth}
TRIED_V1 = set(_OWN)
