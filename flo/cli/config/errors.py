"""Errors in the configuration."""

from typing import IO

import click


class ConfigurationError(click.UsageError):
    """A setting that cannot be used; the message names its source and what to do."""

    def show(self, file: IO[str] | None = None) -> None:
        """Prints one line, without click's usage text, as the command line itself was correct."""
        click.echo(f"flo: {self.format_message()}", file=file, err=True)  # noqa: TID251
