"""Where the state of a partition is stored."""

from pathlib import Path


def state_folder(data_dir: Path, partition: int) -> Path:
    """The folder with the state of a partition."""
    return data_dir / "state" / f"{partition:04d}"
