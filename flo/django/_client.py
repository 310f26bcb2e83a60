"""The client of a Django project."""

import os
from collections.abc import Mapping
from threading import Lock
from typing import Any, NoReturn

from django.conf import global_settings, settings
from django.core.exceptions import ImproperlyConfigured, MiddlewareNotUsed
from django.core.signals import setting_changed

from flo._embedded import django_tests
from flo._rpc.environment import DIRECTORY_ARGUMENTS
from flo._util.greenlets import holding
from flo.exceptions import ValidationError
from flo.sync import FloClient

_SETTING = "FLO_EMBEDDED"
_MIDDLEWARE = "flo.django.open_at_startup"
_PEER_SETTINGS = ("cluster", "join", "peer_listen")
_KEPT_IN_TESTS = {
    *DIRECTORY_ARGUMENTS,
    *("limits", "wal", "redis", "partitions", "request_timeout_ms", "log_level", "log_format"),
} - {"cluster_identity"}

_lock = Lock()
_clients: dict[int | None, FloClient] = {}
"""By `runner_id`, so that tests get no client from before their start."""


def get_client() -> FloClient:
    """Returns the project's blocking client, which all threads share. Do not close it.

    The setting `FLO_EMBEDDED` is a directory for `FloClient.open`, or a dict of that method's
    arguments. Without the setting, the client comes from `FloClient.from_env`.

    Under Django's test runner and pytest-django, a temporary directory without peers or ports
    replaces the project's. To name another, use `override_settings`, or put the setting for tests
    under the key "TEST".

    Raises:
        ImproperlyConfigured: The setting is invalid, or conflicts with the running node.
        ConnectionFailedError: The node cannot start.
    """
    runner = django_tests.runner_id()
    with holding(_lock):
        if runner not in _clients:
            _clients[runner] = _new_client(is_test=runner is not None)
        return _clients[runner]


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


def _new_client(*, is_test: bool) -> FloClient:
    given = getattr(settings, _SETTING, None)
    if given is None:
        return FloClient.from_env()
    options = _as_options(given)
    for_tests = _as_options(options.pop("TEST", {}))
    if "directory" not in options:
        raise ImproperlyConfigured(f"{_SETTING} lacks the key 'directory': add the data directory")
    peers = filter(options.get, _PEER_SETTINGS)
    if is_replaced := is_test and _is_project_directory(options["directory"]):
        options = _temporary(options) | for_tests
    elif is_test and any(options[each] == _project().get(each) for each in peers):
        # The tests have copied the project's setting, and must not join its cluster.
        options = _temporary(options) | {"directory": options["directory"]}
    if any(map(options.get, _PEER_SETTINGS)) and _MIDDLEWARE not in settings.MIDDLEWARE:
        raise ImproperlyConfigured(
            f"{_SETTING} has peers, so its node must start with the web server: add"
            f" {_MIDDLEWARE!r} to MIDDLEWARE"
        )
    try:
        client = FloClient.open(**options)
    except ValidationError as error:
        raise ImproperlyConfigured(f"{_SETTING}: {error}") from error
    if is_replaced:
        django_tests.at_exit(client.close)
    return client


def _as_options(given: object) -> dict[str, Any]:
    return dict(given) if isinstance(given, Mapping) else {"directory": given}


def _project() -> dict[str, Any]:
    """The setting as it is without `override_settings`."""
    original = settings._wrapped
    while getattr(original, "default_settings", global_settings) is not global_settings:
        original = original.default_settings
    return _as_options(getattr(original, _SETTING, None))


def _is_project_directory(directory: object) -> bool:
    if django_tests.is_chosen_by_parent(str(directory)):
        return False
    own = _project().get("directory")
    return len({os.path.realpath(os.path.expanduser(str(each))) for each in (own, directory)}) == 1


def _temporary(options: Mapping[str, Any]) -> dict[str, Any]:
    kept = {name: options[name] for name in options if name.partition(".")[0] in _KEPT_IN_TESTS}
    return {**kept, "directory": django_tests.temporary_directory(_project().get("directory"))}


def _forget_client(setting: str, **_: object) -> None:
    """For `override_settings` in tests."""
    if setting == _SETTING:
        with holding(_lock):
            if (client := _clients.pop(django_tests.runner_id(), None)) is not None:
                client.close()


setting_changed.connect(_forget_client)
if django_tests.runner_id() is not None:
    # A test may start a subprocess before its first client.
    django_tests.temporary_directory(_project().get("directory") if settings.configured else None)
