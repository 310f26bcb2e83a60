"""Sets Django up for `flo worker`, if the program names its settings."""

import os
import sys
from collections.abc import Callable, Mapping
from importlib.util import find_spec

from flo.exceptions import ValidationError
from flo.functions.app import App, Function
from flo.functions.projection import Projection

SETTINGS_VARIABLE = "DJANGO_SETTINGS_MODULE"


def import_with_django(import_app: Callable[[], object]) -> None:
    """The app's module comes first: it may prepare the settings, or set Django up itself."""
    before = set(sys.modules)
    try:
        import_app()
    except Exception as error:
        exceptions = sys.modules.get("django.core.exceptions")
        needs_setup = exceptions is not None and isinstance(error, exceptions.AppRegistryNotReady)
        if not (needs_setup and _is_pending()):
            raise
        is_imported = False
        _forget_definitions(set(sys.modules) - before)
    else:
        is_imported = True
    if not _is_pending():
        return
    import django
    from django.utils.module_loading import autodiscover_modules

    django.setup()
    if not is_imported:
        import_app()
    autodiscover_modules("tasks")


def open_project_directory() -> None:
    """Starts the node with the project's FLO_EMBEDDED, if it has one. Raises FloError."""
    if _project_setting():
        from django.core.exceptions import ImproperlyConfigured

        from flo.django import get_client

        try:
            get_client()
        except ImproperlyConfigured as error:
            raise ValidationError(str(error)) from error


def unserved_project_directory(embedded: str | None) -> object:
    """The directory of the project's FLO_EMBEDDED if this worker cannot reach its node, or None.
    `embedded` is the worker's own directory."""
    setting = _project_setting()
    if isinstance(setting, Mapping):
        is_reachable = setting.get("listen") and embedded is None
        setting = None if is_reachable else setting.get("directory")
    is_own = setting and embedded and os.path.realpath(str(setting)) == os.path.realpath(embedded)
    return None if is_own else setting


def _project_setting() -> object:
    conf = sys.modules.get("django.conf")
    if conf and conf.settings.configured:
        return getattr(conf.settings, "FLO_EMBEDDED", None)
    return None


def _forget_definitions(names: set[str]) -> None:
    """The second import may make a new app, or repeat a module's definitions. So the modules that
    have an app or its functions are all imported again."""
    for name in names:
        values = getattr(sys.modules[name], "__dict__", {}).values()
        # `isinstance` would evaluate Django's lazy objects.
        if any(issubclass(type(each), App | Function | Projection) for each in values):
            del sys.modules[name]


def _is_pending() -> bool:
    """Whether Django has settings, and is not set up."""
    conf, apps = sys.modules.get("django.conf"), sys.modules.get("django.apps")
    if apps is not None and apps.apps.ready:
        return False
    if conf is not None and conf.settings.configured:
        return True
    return bool(os.environ.get(SETTINGS_VARIABLE)) and find_spec("django") is not None
