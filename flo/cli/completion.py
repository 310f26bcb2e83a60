"""`flo completion`: scripts for shell completion of commands and options."""

import click
from click.shell_completion import get_completion_class

from flo.cli.common.terminal import echo_unescaped

PROGRAM = "flo"
VARIABLE = "_FLO_COMPLETE"
"""The shell's script calls `flo` with this variable to get completions."""


@click.command("completion")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion_command(ctx: click.Context, shell: str) -> None:
    """Print a script for SHELL that completes commands and options with Tab.

    \b
    To load it in every shell, add this line to the file:
      bash  ~/.bashrc                            eval "$(flo completion bash)"
      zsh   ~/.zshrc                             eval "$(flo completion zsh)"
      fish  ~/.config/fish/completions/flo.fish  flo completion fish | source

    \b
    Example: eval "$(flo completion bash)"
    """
    kind = get_completion_class(shell)
    assert kind is not None, "click has no completion support for this shell"
    echo_unescaped(kind(ctx.find_root().command, {}, PROGRAM, VARIABLE).source())
