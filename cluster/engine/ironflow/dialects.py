"""What differs between Ironflow's clients: a field for each difference, and a row for each client.

A request names its runtime, and from version 0.48 on its SDK. A worker's registration has the
version, which every engine reads in the list of workers.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Dialect:
    """The defaults are those of `STANDARD`."""

    name: str

    # Workers
    reads_failed_steps: bool = True
    """Otherwise a worker takes every step that its job lists for a success."""
    takes_job_lists: bool = True
    """Otherwise a poll is answered with one bare job."""
    sends_tokens: bool = True
    """Otherwise a worker does not acknowledge a job, and its reports name only the job's id."""
    streams_steps: bool = True
    """Otherwise a streaming worker sends steps only with a final failure, and silently drops a job
    that sleeps, waits or invokes."""
    streams_plain_data: bool = True
    """Otherwise a streaming worker reads only an object as an event's data."""
    streams_plain_outputs: bool = True
    """The same for a step's output."""
    streams_with_projections: bool = True
    """Otherwise a streaming worker ignores its projections."""

    # Projections
    reloads_projections: bool = True
    """Otherwise a runner that sends no lease keeps a state on a stream that no response
    corrects."""

    # Replies
    reads_twins: bool = True
    """Otherwise it looks for a payload that is no object in `x`, and not in `xValue`."""
    gets_added_fields: bool = False
    """Those of `http.added_fields`, and both spellings where the SDK's versions differ."""
    reads_canonical_json: bool = False
    """Otherwise a few replies have short enums, and JSON as text in place of base64."""
    reads_bare_lists: bool = True
    """Otherwise it looks for the list of projections in a field."""


STANDARD = Dialect("ironflow-py, the Go SDK and unknown clients")
BROWSER = Dialect(
    "@ironflow/browser", reads_twins=False, gets_added_fields=True, reads_bare_lists=False
)
NODE = Dialect(
    "@ironflow/node",
    reads_twins=False,
    gets_added_fields=True,
    reads_failed_steps=False,
    streams_steps=False,
    streams_plain_data=False,
    streams_plain_outputs=False,
    streams_with_projections=False,
    reloads_projections=False,
)
NODE_0_23 = replace(
    NODE, name="@ironflow/node up to 0.23", takes_job_lists=False, sends_tokens=False
)
NODE_0_55 = replace(
    STANDARD, name="workers of @ironflow/node 0.40 to 0.55", streams_plain_data=False
)

_AGENTS = (
    # The fetch of Node, of Node 18, of Bun and of Deno, and connect-node.
    (re.compile(r"(node|undici|bun|deno|connect-es)\b", re.IGNORECASE), NODE),
    (re.compile(r"Mozilla/"), BROWSER),
)
_NAMED = {row: replace(row, reads_canonical_json=True) for row in (STANDARD, BROWSER, NODE)}
"""For the versions that name their SDK in a header."""
_NODE_BEFORE = (((0, 24), NODE_0_23), ((0, 40), NODE), ((0, 56), NODE_0_55))
"""Each row of workers with the first version that it does not cover, oldest first."""
_VERSION = re.compile(r"v?([0-9]{1,9})\.([0-9]{1,9})")


def of_request(headers: Mapping[str, str]) -> Dialect:
    """The names of the headers are in lower case."""
    agent = headers.get("user-agent", "")
    row = next((row for pattern, row in _AGENTS if pattern.match(agent)), STANDARD)
    return _NAMED[row] if _names_sdk(headers) else row


def of_reader(headers: Mapping[str, str]) -> Dialect:
    """For the JSON of a reply. A generated client of Connect names the protocol's version, and
    refuses what its messages do not allow, also inside the JavaScript SDK."""
    if "connect-protocol-version" not in headers:
        return of_request(headers)
    return _NAMED[STANDARD] if _names_sdk(headers) else STANDARD


def _names_sdk(headers: Mapping[str, str]) -> bool:
    return "x-ironflow-sdk" in headers or headers.get("x-user-agent", "").startswith("ironflow-")


def of_worker(version: object) -> Dialect:
    """`version` is that field of a registration: `{"sdk": "0.29.0", "runtime": "node-v22.0.0"}`."""
    if not isinstance(version, dict) or not str(version.get("runtime")).startswith("node"):
        return STANDARD
    found = _VERSION.match(str(version.get("sdk")))
    if found is None:
        return NODE
    number = int(found[1]), int(found[2])
    return next((row for end, row in _NODE_BEFORE if number < end), STANDARD)
