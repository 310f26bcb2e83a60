"""The differences between Linux, macOS and Windows. Windows runs clients, but no nodes.

Functions look for the names that they need and not for the system's name, where they can, so that
tests can imitate a system by removing names.
"""

import asyncio
import errno
import io
import os
import re
import select
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import RLock, Thread, get_ident

try:
    import fcntl
    import resource
    import termios
except ImportError:
    IS_POSIX = False
else:
    IS_POSIX = True

IS_LINUX: bool = sys.platform == "linux"
NO_SERVER = (
    "this needs Flo's server, which runs on Linux and macOS but not on Windows: run it in WSL or in"
    " a container. Clients and workers on Windows can connect to it there"
)
O_BINARY: int = getattr(os, "O_BINARY", 0)
SHARES_BOUND_PORTS = IS_LINUX
"""Whether SO_REUSEADDR lets a server listen on an address to which another socket is bound."""

_BOOT_ID_PATH = Path("/proc/sys/kernel/random/boot_id")
_UNSUPPORTED = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY)
_MACOS_OPEN_MAX = 10_240
_PR_SET_PDEATHSIG = 1
_POLLRDHUP: int = getattr(select, "POLLRDHUP", 0)

# --- files ---


def sync_file(descriptor: int) -> None:
    """Makes the content and the metadata of a file durable. Raises OSError.

    On macOS, `fsync` leaves the data in the drive's cache, so it serves only for file systems
    without F_FULLFSYNC. Other errors are raised: a second sync could succeed although data is lost.
    """
    full: int | None = getattr(fcntl, "F_FULLFSYNC", None) if IS_POSIX else None
    if full is not None:
        try:
            fcntl.fcntl(descriptor, full)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
        else:
            return
    os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Like `sync_file`, but may leave out the file's times."""
    sync = getattr(os, "fdatasync", sync_file) if IS_LINUX else sync_file
    sync(descriptor)


def sync_folder(path: Path) -> None:
    """Makes the names in a directory durable, except on Windows, which cannot open one."""
    if IS_POSIX:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            sync_file(descriptor)
        finally:
            os.close(descriptor)


def allocate(descriptor: int, nbytes: int) -> bool:
    """Reserves disk space for a file; False if the system cannot do that. Raises OSError."""
    fallocate = getattr(os, "posix_fallocate", None)
    if fallocate is None:
        return False
    try:
        fallocate(descriptor, 0, nbytes)
    except OSError as error:
        if error.errno in _UNSUPPORTED:
            return False
        raise
    return True


def file_system_of(descriptor: int) -> str:
    """The type of an open file's file system, such as "ext4"; empty if unknown, as on macOS."""
    with suppress(OSError, IndexError):
        mount = Path(f"/proc/self/fdinfo/{descriptor}").read_text().split("mnt_id:")[1].split()[0]
        mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
        return str(re.findall(rf"(?m)^{mount} .*? - (\S+)", mounts)[0])
    return ""


def lock_folder(path: Path) -> int:
    """Locks a directory until the returned descriptor is closed. Raises BlockingIOError if it is
    locked already. On Windows the lock is on a file `.lock` in it."""
    if IS_POSIX:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    else:
        descriptor = os.open(path / ".lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        _lock(descriptor)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def _lock(descriptor: int) -> None:
    if IS_POSIX:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return
    import msvcrt

    try:
        msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)  # type: ignore[attr-defined, unused-ignore]
    except PermissionError as error:
        raise BlockingIOError(errno.EAGAIN, error.strerror) from error


def allow_files(wanted: int = sys.maxsize) -> None:
    """Raises the limit on open files towards `wanted`, as far as the system permits."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    # macOS reports no hard limit, but may refuse more than its OPEN_MAX.
    for limit in (most, min(most, _MACOS_OPEN_MAX)):
        if soft != resource.RLIM_INFINITY and limit > soft:
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                return


def use_utf8_output() -> None:
    """Windows encodes redirected output in a code page that lacks most characters."""
    for stream in (sys.stdout, sys.stderr):
        if not IS_POSIX and isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)


# --- processes ---


def read_boot_id() -> str | None:
    """An id of this boot of the operating system; None when it is unreadable."""
    try:
        return _BOOT_ID_PATH.read_text().strip() or None
    except OSError:
        return None if IS_LINUX else _sysctl(b"kern.bootsessionuuid")


def _sysctl(name: bytes) -> str | None:
    import ctypes

    read = getattr(ctypes.CDLL(None), "sysctlbyname", None)
    text = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(text))
    if read is None or read(name, text, ctypes.byref(size), None, ctypes.c_size_t(0)) != 0:
        return None
    return text.value.decode() or None


def resident_bytes(pid: int | None = None) -> int | None:
    """The memory of a process, by default this one; None if it has ended, or without /proc."""
    try:
        pages = Path(f"/proc/{pid or 'self'}/statm").read_text().split()[1]
    except (OSError, IndexError):
        return None
    return int(pages) * resource.getpagesize()


def resident_or_peak_bytes() -> int | None:
    """The memory of this process; on macOS its peak, and None on Windows."""
    if IS_LINUX or not IS_POSIX:
        return resident_bytes() if IS_LINUX else None
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss


def after_fork(callback: Callable[[], None]) -> None:
    """Calls `callback` in every forked child. If Python was not told of the fork, as by uWSGI, that
    happens at the child's first `notice_fork`."""
    notice_fork()
    _after_fork.append(callback)


def notice_fork() -> None:
    """Call it before using or adding to anything that a callback of `after_fork` resets."""
    if (pid := os.getpid()) not in _noticed:
        with _fork_locks.setdefault(pid, RLock()):
            if _fork_locks.keys() != {pid}:  # Not a second thread, nor a finalizer in a callback.
                for ancestor in _fork_locks.keys() - {pid}:
                    del _fork_locks[ancestor]
                with ExitStack() as stack:  # All run, also if one fails.
                    for callback in reversed(_after_fork):
                        stack.callback(callback)
                _noticed[0] = pid


_after_fork: list[Callable[[], None]] = []
_noticed = [os.getpid()]
_fork_locks = {os.getpid(): RLock()}
"""By process: after a fork, no thread would release the parent's."""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=notice_fork)


def make_forks_plain(signals: Sequence[int]) -> None:
    """Makes a child that is forked from a pool's thread behave as that of a plain program: the
    signals end it, and at its exit it does not try to join the parent's threads."""
    if not hasattr(os, "register_at_fork"):
        return
    from concurrent.futures import thread

    masks: dict[int, set[int | signal.Signals]] = {}

    def block() -> None:
        # Python drops a signal that comes before the child has reset its handler.
        masks[get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, signals)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, masks.pop(get_ident()))

    def reset() -> None:
        vars(thread)["_threads_queues"].clear()
        signal.set_wakeup_fd(-1)
        for each in signals:
            if signal.getsignal(each) is handlers[each]:
                signal.signal(each, signal.SIG_DFL)
        unblock()

    handlers = {each: signal.getsignal(each) for each in signals}
    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=reset)


def die_with_parent() -> None:
    """On Linux, has the kernel kill this process when the thread that started it ends."""
    if IS_LINUX:
        import ctypes

        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))


# --- event loops and sockets ---


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop of uvloop, or of asyncio where uvloop is not installed."""
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def new_forkable_loop() -> asyncio.AbstractEventLoop:
    """Like `new_event_loop`, for a process that may fork. uvloop looks up names in a pool of
    threads, and a child crashes at its exit when libuv tries to join them."""
    loop = new_event_loop()
    vars(loop)["getaddrinfo"] = _look_up
    return loop


async def _look_up(host: str, port: int, **hints: int) -> object:
    """Uses no executor, which takes no work once the main thread has ended."""
    found: Future[object] = Future()
    found.set_running_or_notify_cancel()

    def look_up() -> None:
        try:
            found.set_result(socket.getaddrinfo(host, port, **hints))
        except Exception as error:
            found.set_exception(error)

    try:
        Thread(target=look_up, name="flo name lookup", daemon=True).start()
    except RuntimeError:  # The interpreter is exiting, or the system has no more threads.
        look_up()
    return await asyncio.wrap_future(found)


def on_stop_signals(callback: Callable[[], object]) -> None:
    """Calls `callback` in the running loop at SIGTERM and Ctrl-C."""
    loop = asyncio.get_running_loop()

    def forward(*_: object) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(callback)

    for number in (signal.SIGTERM, signal.SIGINT):
        try:
            loop.add_signal_handler(number, callback)
        except NotImplementedError:
            signal.signal(number, forward)


def unsent_bytes(descriptor: int) -> int:
    """The length of a socket's send queue on Linux, and 0 elsewhere."""
    try:
        return int.from_bytes(fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    except (OSError, ValueError):
        return 0


def unread_bytes(descriptor: int) -> int:
    """The length of a socket's receive queue."""
    try:
        return int.from_bytes(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)), sys.byteorder)
    except (OSError, ValueError):
        return 0


def peer_has_closed(descriptor: int) -> bool:
    """Whether a socket has received its end. Only Linux reports one behind unread bytes."""
    poll = select.poll()
    poll.register(descriptor, _POLLRDHUP)
    return bool(poll.poll(0))
