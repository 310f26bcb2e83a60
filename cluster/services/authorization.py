"""Keeps a caller within its permissions where the type and the namespace of a request do not tell
enough: sessions, and the status document."""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Any

from cluster.findings.rows import CAUSE_HIDDEN
from cluster.gate import refusals
from cluster.levels import ACCESS
from cluster.state.sessions import HIDDEN_ID
from flo.wire.messages.access import READ, WRITE
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest, OpenSession, SessionOpened
from flo.wire.status import Ran

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.callers import Caller
    from cluster.gate.grants import Grant
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback


class PermissionFilter:
    def __init__(self, level: Callable[[], int]) -> None:
        """`level` returns the lowest one among this node's replicas."""
        self._level = level

    def admit(
        self, client_request: ClientRequest, caller: Caller, done: DoneCallback
    ) -> DoneCallback | None:
        """For a caller that may not write everywhere. Returns the callback for the request's
        answer; None if it is answered already."""
        answer = self._answer_about_session(client_request, caller)
        if answer is not None:
            done(answer)
            return None
        if type(client_request.body) is ClusterStatusRequest and caller.grant.everywhere < READ:
            return partial(_tell_status, done, caller.grant)
        return done

    def _answer_about_session(self, client_request: ClientRequest, caller: Caller) -> Answer | None:
        """Whoever knows the id of a session gets its stored results, and can raise its floor."""
        if (
            type(client_request.body) is OpenSession
            and max(caller.grant.rights.values(), default=0) < WRITE
        ):
            # No partition keeps it. The client's write is then refused under its own name.
            return SessionOpened(HIDDEN_ID)
        session = None if client_request.context is None else client_request.context.session
        if session and not session & HIDDEN_ID and self._level() >= ACCESS:
            # It was counted, so it may be another's. The client opens a new one.
            return refusals.session_unknown(Ran.NO)
        return None


def _tell_status(done: DoneCallback, grant: Grant, answer: Answer) -> None:
    if isinstance(answer, ClusterStatus):
        answer = ClusterStatus(without_names(answer.document, grant))
    done(answer)


def without_names(document: bytes, grant: Grant | None = None) -> bytes:
    """A status document without the texts that may name what a namespace holds. Findings about
    one namespace stay if the grant may read it. The findings are always this node's own: peers
    report fields, never findings."""
    status: dict[str, Any] = json.loads(document)
    for node in (status, *status.get("reports", ())):
        for busy in node.get("vitals", {}).get("busy", ()):
            busy["names"] = ""
        for field in ("unserved_names", "contested_names", "blocked_names"):
            if field in node.get("vitals", ()):
                node["vitals"][field] = ""
        if "affected" in node.get("vitals", ()):
            node["vitals"]["affected"] = _readable(node["vitals"]["affected"], grant)
        for row in node.get("rows", ()):
            at = node["columns"].index("broken")
            row[at] = row[at] and CAUSE_HIDDEN
    for replica in status["partitions"]:
        replica["broken"] = replica["broken"] and CAUSE_HIDDEN
    if "findings" in status:
        status["findings"] = _readable(status["findings"], grant)
    for finding in status.get("findings", ()):
        finding["sentence"] = finding.pop("redacted", finding["sentence"])
    return json.dumps(status).encode()


def _readable(entries: list[Any], grant: Grant | None) -> list[Any]:
    kept: list[Any] = []
    for each in entries:
        namespace: str | None = each.get("namespace")
        # With an escape, the text could be the name of another namespace.
        if namespace is None or (
            grant is not None and "\\" not in namespace and grant.allows(READ, namespace.encode())
        ):
            kept.append(each)
    return kept
