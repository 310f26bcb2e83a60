"""Disks of a limited size, each a tmpfs that only this process and its children see."""

import ctypes
import os
import subprocess
from pathlib import Path

DISK_BYTES = 48 << 20
"""Just large enough for a node's reserve to be a fifth of it, as on larger disks."""
_CLONE_NEWNS, _CLONE_NEWUSER = 0x20000, 0x10000000


def allow_mounts() -> str:
    """Enters a private mount namespace, or returns why that is impossible. Call it before any
    thread or child process starts."""
    user, group = os.getuid(), os.getgid()
    try:  # In a child first, because a process cannot leave a namespace that proves useless.
        _run("unshare", "-rm" if user else "-m", "mount", "-t", "tmpfs", "tmpfs", "/tmp")
    except OSError as error:
        return str(error)
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS | (_CLONE_NEWUSER if user else 0)):
        return os.strerror(ctypes.get_errno())
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {user} 1")
        Path("/proc/self/gid_map").write_text(f"0 {group} 1")
    _run("mount", "--make-rprivate", "/")
    return ""


def mount(directory: Path, size: int) -> None:
    """Mounts an empty disk, or resizes the one that is there."""
    options = f"remount,size={size}" if directory.is_mount() else f"size={size},mode=700"
    _run("mount", "-t", "tmpfs", "-o", options, "tmpfs", directory)


def unmount(directory: Path) -> None:
    _run("umount", "--lazy", directory)


def overwrite(target: Path, source: Path) -> None:
    """Makes `target` equal to `source`, with its holes. Files that both have keep their inodes."""
    for path in sorted(target.rglob("*"), reverse=True):
        if not (source / path.relative_to(target)).exists():
            (path.rmdir if path.is_dir() else path.unlink)()
        elif path.is_file():
            os.truncate(path, 0)
    _run("cp", "-a", f"{source}/.", target)


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.strip())
