"""A hook for Schemathesis, whose valid requests would otherwise wait for up to five minutes."""

from contextlib import suppress

import schemathesis

from flo.web._answers import ProblemError
from flo.web._route import WAIT


@schemathesis.hook
def before_call(context, case, kwargs):
    given = (case.query or {}).get("wait")
    for each in given if isinstance(given, list) else [given]:
        with suppress(ProblemError):
            if WAIT.kind.of_json("wait", each):
                case.query["wait"] = ["1ms"] * len(given) if isinstance(given, list) else "1ms"
