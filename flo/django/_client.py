"""The client of a Django project."""

from collections.abc import Mapping
from threading import Lock
from typing import NoReturn

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured, MiddlewareNotUsed
from django.core.signals import setting_changed

from flo._util.greenlets import holding
from flo.exceptions import ValidationError
from flo.sync import FloClient

_SETTING = "FLO_EMBEDDED"
_MIDDLEWARE = "flo.django.open_at_startup"
_PEER_SETTINGS = ("cluster", "join", "peer_listen")

_lock = Lock()
_clients: list[FloClient] = []
"""At most one."""


def get_client() -> FloClient:
    """Returns the project's blocking client, which all threads share. Do not close it.

    The setting `FLO_EMBEDDED` is a directory for `FloClient.open`, or a dict of that method's
    arguments. Without the setting, the client comes from `FloClient.from_env`.

    Raises:
        ImproperlyConfigured: The setting is invalid, or conflicts with the running node.
        ConnectionFailedError: The node cannot start.
    """
    with holding(_lock):
        if not _clients:
            _clients.append(_new_client())
        return _clients[0]


def open_at_startup(get_response: object) -> NoReturn:
    """An entry for `MIDDLEWARE` that starts the embedded node together with the web server.

    A node with peers needs it, as the others depend on it before this instance's first request.
    Django removes the entry after the start, so requests do not pass through it.

    Args:
        get_response: Passed by Django, and not used.
    """
    get_client()
    raise MiddlewareNotUsed


vars(open_at_startup)["async_capable"] = True


def _new_client() -> FloClient:
    given = getattr(settings, _SETTING, None)
    if given is None:
        return FloClient.from_env()
    options = dict(given) if isinstance(given, Mapping) else {"directory": given}
    if "directory" not in options:
        raise ImproperlyConfigured(f"{_SETTING} lacks the key 'directory': add the data directory")
    if any(map(options.get, _PEER_SETTINGS)) and _MIDDLEWARE not in settings.MIDDLEWARE:
        raise ImproperlyConfigured(
            f"{_SETTING} has peers, so its node must start with the web server: add"
            f" {_MIDDLEWARE!r} to MIDDLEWARE"
        )
    try:
        return FloClient.open(**options)
    except ValidationError as error:
        raise ImproperlyConfigured(f"{_SETTING}: {error}") from error


def _forget_client(setting: str, **_: object) -> None:
    """For `override_settings` in tests."""
    if setting == _SETTING:
        with holding(_lock):
            if _clients:
                _clients.pop().close()


setting_changed.connect(_forget_client)
