"""Imports the app that `flo worker MODULE:APP` names."""

import os
import sys
import traceback
from functools import partial
from pathlib import Path
from types import ModuleType

from flo._util.display import escaped
from flo.cli.common.terminal import echo_unescaped
from flo.cli.runs.worker_django import import_with_django
from flo.exceptions import ValidationError
from flo.functions.app import App


def load_app(target: str) -> App:
    """Looks in the current directory first. Raises ValidationError."""
    path, _, attribute = target.partition(":")
    name = path.removeprefix("./").removesuffix(".py").replace("/", ".")
    if not attribute or not all(name.split(".")):
        raise ValidationError(
            f"{target!r} is not MODULE:APP: write shop:app for the `app` of shop.py in the current"
            " directory. The other commands are `flo worker ls`, `drain ID` and `check MODULE:APP`"
        )
    module = _import(name)
    apps = [f"{name}:{key}" for key, value in vars(module).items() if isinstance(value, App)]
    advice = (
        f"give {' or '.join(apps)}" if apps else "create an app with `app = flo.App(edition=2)`"
    )
    if not hasattr(module, attribute):
        place = getattr(module, "__file__", None) or "no file"
        raise ValidationError(f"the module {name} ({place}) has no {attribute!r}: {advice}")
    app = getattr(module, attribute)
    if not isinstance(app, App):
        raise ValidationError(f"{target} is of type {type(app).__name__}, not a flo.App: {advice}")
    return app


def _import(name: str) -> ModuleType:
    sys.path.insert(0, os.fspath(Path.cwd()))
    try:
        # Unlike `import_module`, this leaves the frames of importlib out of a traceback.
        import_with_django(partial(__import__, name))
    except SystemExit as error:
        raise ValidationError(
            f"{name} exits with {error.code!r} when it is imported: put its main program under"
            ' `if __name__ == "__main__":`'
        ) from None
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and f"{name}.".startswith(f"{error.name}."):
            raise ValidationError(
                f"there is no module {name!r} in {Path.cwd()} or on Python's path: start the worker"
                " in the directory that has it, or set PYTHONPATH"
            ) from None
        frames = error.__traceback__
        while frames and frames.tb_frame.f_globals.get("__package__") == __package__:
            frames = frames.tb_next
        lines = traceback.format_exception(type(error), error, frames)
        echo_unescaped(escaped("".join(lines), keep="\n\t"), err=True, nl=False)
        raise ValidationError(f"the import of {name} failed: {error!r}") from None
    return sys.modules[name]
