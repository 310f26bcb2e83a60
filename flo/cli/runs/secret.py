"""`flo secret`: the secrets that functions read."""

import sys
from dataclasses import asdict
from typing import BinaryIO

import click

from flo._util.display import moment
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.data import warn_about_content
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.exceptions import ValidationError
from flo.functions._store.secrets import check_name
from flo.wire.messages.secret import SECRET_BYTES_MAX

_HEADER = ("NAME", "REVISION", "UPDATED", "DESCRIPTION")


@click.group("secret", cls=CommandGroup)
def secret_group() -> None:
    """Set, list and delete the secrets that functions read.

    The cluster stores them encrypted, and no command shows a value.

    \b
    Example: flo secret list
    """


# Click's own complaint about a further argument would print it.
@secret_group.command("set", context_settings={"allow_extra_args": True})
@click.argument("name")
@click.option("--file", type=click.File("rb"), help="Take the value from this file, unchanged.")
@click.option(
    "--description", metavar="TEXT", help="Description of the secret; stored unencrypted."
)
@global_options
@pass_settings
def set_secret(
    settings: Settings, name: str, file: BinaryIO | None, description: str | None
) -> None:
    """Create the secret NAME, or replace its value.

    The value is text of up to 64 KiB. It comes from --file, from stdin without its last line break,
    or from a prompt on a terminal. It cannot be given as an argument, which other users could see.

    \b
    JSON: {"name", "revision", "description", "created_ms", "updated_ms"}

    \b
    Example: flo secret set STRIPE_KEY --file key.txt
    """
    if click.get_current_context().args or "=" in name:
        raise click.UsageError(
            "a secret's value cannot be an argument, which other users could see: pass it on "
            "stdin, or with --file"
        )
    try:
        check_name(name)
    except ValidationError as error:
        raise click.UsageError(str(error)) from None
    value = _value(name, file)

    async def work(client: FloClient) -> int:
        info = await client.secrets.set(name, value, description=description)
        output.print_result(asdict(info), f"revision {info.revision}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def _value(name: str, file: BinaryIO | None) -> str:
    if file is None and sys.stdin is not None and sys.stdin.isatty():
        return str(click.prompt(f"Value of {name}", hide_input=True, err=True))
    if file is not None:
        data = file.read(SECRET_BYTES_MAX + 1)
    else:
        data = b"" if sys.stdin is None else sys.stdin.buffer.read(SECRET_BYTES_MAX + 3)
        data = data[:-1].removesuffix(b"\r") if data.endswith(b"\n") else data
        if not data:
            # Most often the command before the pipe has failed.
            raise click.UsageError("stdin is empty: for an empty value, pass --file /dev/null")
    if len(data) > SECRET_BYTES_MAX:
        raise click.UsageError(f"the value is too long: at most {SECRET_BYTES_MAX} bytes")
    try:
        text = data.decode()
    except UnicodeDecodeError:
        raise click.UsageError("the value is not UTF-8 text: encode it with base64") from None
    warn_about_content(data, None if file is None else getattr(file, "name", "stdin"))
    return text


@secret_group.command("list")
@global_options
@pass_settings
def list_secrets(settings: Settings) -> None:
    """List the secrets, without their values.

    \b
    JSON: {"secrets": [{"name", "revision", "description", "created_ms", "updated_ms"}]}

    \b
    Example: flo secret list
    """

    async def work(client: FloClient) -> int:
        found = await client.secrets.list()
        if settings.output_format == "json":
            output.print_json({"secrets": [asdict(each) for each in found]})
        elif found:
            rows = [(s.name, str(s.revision), moment(s.updated_ms), s.description) for s in found]
            output.print_rows(_HEADER, rows, {})
        elif output.is_terminal("stdout"):
            echo("flo: there are no secrets in this namespace", err=True)
        return EXIT_OK

    with_client(settings, work)


@secret_group.command("delete")
@click.argument("name")
@global_options
@pass_settings
def delete(settings: Settings, name: str) -> None:
    """Delete the secret NAME; exit code 1 when there is none.

    \b
    JSON: {"name", "deleted"}

    \b
    Example: flo secret delete STRIPE_KEY
    """

    async def work(client: FloClient) -> int:
        deleted = await client.secrets.delete(name)
        if deleted or settings.output_format == "json":
            document = {"name": name, "deleted": deleted}
            output.print_result(document, "deleted", settings.output_format)
        else:
            echo(f"flo: there is no secret {name!r} in this namespace", err=True)
        return EXIT_OK if deleted else EXIT_NO

    with_client(settings, work)
