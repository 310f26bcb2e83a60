"""`python -m bench.chaos`: the same as `flo chaos`."""

from flo.cli.chaos import chaos_command

if __name__ == "__main__":
    chaos_command(prog_name="python -m bench.chaos", help_option_names=["--help", "-h"])
