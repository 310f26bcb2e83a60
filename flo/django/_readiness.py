"""The readiness check of a Django project."""

import logging

from django.http import HttpRequest, JsonResponse

from flo.django._client import get_client
from flo.exceptions import FloError

_logger = logging.getLogger("flo")


def ready(request: HttpRequest) -> JsonResponse:
    """A view that responds with 200 if this instance's replicas are ready, and otherwise with 503.

    Use it as the readiness check of deploys, so that the next instance is replaced only after this
    one has its data. It needs no login, so the reasons go to the log and not into the response.
    Without an opened directory, it checks the node that responds.

    Args:
        request: Passed by Django, and not used.
    """
    try:
        issues = get_client().readiness(local=True).issues
    except FloError as error:
        issues = (str(error),)
    if issues:
        _logger.warning("not ready: %s", "; ".join(issues))
    headers = {"Cache-Control": "no-store, max-age=0"}
    return JsonResponse({"ready": not issues}, status=503 if issues else 200, headers=headers)
