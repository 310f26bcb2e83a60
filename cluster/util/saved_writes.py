"""The commands that copy writes from a directory that no node serves into the cluster."""

import shlex


def recovery_advice(directory: str) -> str:
    """For a `diverged-N` folder, or the data directory of another cluster. Either may lack
    partitions. An export has no API keys, and the client of an opened directory needs none."""
    return (
        "in a new working directory, with no namespace set, run"
        f" `flo restore {shlex.quote(directory)} --salvage --allow-empty --data-dir saved`,"
        " whose empty or dropped partitions are no further loss, and"
        " `flo --embedded saved export saved.jsonl`. With your usual options for connecting to"
        " the cluster, preview the import with `flo import saved.jsonl --dry-run`: a key that the"
        " cluster lacks may have been deleted on purpose. Then run `flo import saved.jsonl"
        " --conflicts conflicts.jsonl`, which overwrites nothing, restores no API keys, and saves"
        " what it cannot import in conflicts.jsonl"
    )
