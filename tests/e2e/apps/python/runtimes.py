"""Scenarios that need a process of their own: runtimes.py SCENARIO DIR [ARGUMENT…].

Each prints "ok" if it passes. python_runtimes_test.go runs them, and has the time limit.
"""

import asyncio
import ctypes
import importlib
import os
import signal
import sys
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

check = unittest.TestCase()


def await_waiters(path: str, count: int) -> None:
    while int(os.getxattr(path, "user.lockfs.waiters")) != count:
        time.sleep(0.01)


def greenlets(directory: str, library: str, order: str) -> None:
    """Waiters let the holder's greenlet run, whether patching precedes the import or not."""
    if order == "import-first":
        importlib.import_module("lockfs")
    if library == "gevent":
        importlib.import_module("gevent.monkey").patch_all()
    else:
        importlib.import_module("eventlet").monkey_patch()
    import lockfs

    green = sys.modules[library]
    locks = lockfs.Locks(directory, keep_values=True)

    def increment() -> None:
        with locks.lock("a") as lock:
            time.sleep(0.01)
            lock.set_value(lock.value + b"+")

    with locks.lock("a") as lock:
        with check.assertRaises(green.Timeout), green.Timeout(0.05), locks.lock("a"):
            pass
        with check.assertRaises(lockfs.LockTimeoutError), locks.lock("a", timeout=0.05):
            pass
        check.assertFalse(lock.lost.wait(0.01))
        await_waiters(f"{directory}/a", 0)
        for _ in range(5):
            green.spawn(increment)
        await_waiters(f"{directory}/a", 5)
    with locks.lock("a") as lock:
        check.assertEqual(lock.value, b"+++++")
    with check.assertRaises(lockfs.LostError), locks.lock("b", ttl=0.2) as lock:
        lock.lost.wait()
    coordinate_greenlets(directory, green.spawn)
    print("ok")


def coordinate_greenlets(directory: str, spawn: Callable[..., object]) -> None:
    """Each wait in here ends only if another greenlet can run."""
    import lockfs

    locks = lockfs.Locks(directory, keep_values=True)
    slots = lockfs.Slots(f"{directory}-slots", 1)

    def hold_until_wanted(create_request: Callable[[], Any]) -> None:
        is_held = threading.Event()

        def hold() -> None:
            with create_request() as lock:
                is_held.set()
                lock.wanted.wait()

        spawn(hold)
        is_held.wait()

    def publish(lock: lockfs.Lock) -> None:
        lock.set_value(b"new")
        lock.wanted.wait()

    hold_until_wanted(slots.lock)
    with slots.lock():
        pass
    hold_until_wanted(locks.lock_directory)
    check.assertRaises(lockfs.BusyError, locks.lock("c", timeout=0).acquire)
    hold_until_wanted(lambda: locks.lock("c", shared=True))
    with locks.lock("c", shared=True) as lock:
        lock.convert("ex")
    spawn(locks.lead, "c", publish)
    check.assertIn(b"new", locks.watch("c"))
    leader = next(filter(None, locks.observe("c")))
    check.assertEqual(leader.token, locks.status("c").holders[0].token)
    with locks.lock("c"):
        pass
    spawn(locks.lead, "d", publish)
    check.assertEqual(list(next(filter(None, locks.observe_all()))), ["d"])
    check.assertEqual(next(locks.watch_all())["d"], b"new")
    with locks.lock("d"):
        pass


def await_sleeping_threads() -> None:
    """Wait until no other thread wants the GIL, which a fork without hooks does not reset."""

    def activity() -> list[str]:
        others = set(os.listdir("/proc/self/task")) - {str(os.getpid())}
        texts = [Path(f"/proc/self/task/{tid}/status").read_text() for tid in sorted(others)]
        lines = "".join(texts).splitlines()
        return [line for line in lines if "ctxt_switches" in line or line.startswith("State")]

    while True:
        before = activity()
        time.sleep(0.5)
        if activity() == before and "running" not in "".join(before):
            return


def fork_without_hooks(directory: str) -> None:
    """A worker that is forked in C, as by uWSGI, is woken when its lock is granted."""
    import lockfs

    locks = lockfs.Locks(directory)
    with locks.lock("migration"):
        pass
    await_sleeping_threads()
    holder = os.open(f"{directory}/a@ex,create", os.O_RDONLY)
    if ctypes.PyDLL(None).fork() == 0:
        os.close(holder)
        with locks.lock("a"):
            print("ok", flush=True)
        os._exit(0)
    await_waiters(f"{directory}/a", 1)
    os.close(holder)
    os.wait()


def after_main_thread(directory: str) -> None:
    """Locks keep working in a thread that outlives the main thread."""
    import lockfs

    locks = lockfs.Locks(directory)
    is_held = threading.Event()

    async def serve() -> None:
        async with locks.lock("a"):
            is_held.set()
            threading.main_thread().join()
        async with locks.lock("a", timeout=0):
            print("ok")

    threading.Thread(target=asyncio.run, args=(serve(),)).start()
    is_held.wait()


def exit_inside_block(directory: str) -> Iterator[str]:
    """The interpreter can exit although it leaves a block after it has stopped all threads."""
    import lockfs

    def hold() -> Iterator[str]:
        with lockfs.Locks(directory).lock("a"):
            yield "ok"

    generator = hold()
    print(next(generator))
    return generator


def is_stopped(status: str) -> bool:
    """A thread that emits an inotify event waits for the stopped daemon itself, in state D."""
    return "T (stopped)" in status or "D (disk sleep)" in status


@contextmanager
def frozen(pid: str) -> Iterator[None]:
    os.kill(int(pid), signal.SIGSTOP)
    try:
        threads = Path(f"/proc/{pid}/task")
        while not all(is_stopped(path.read_text()) for path in threads.glob("*/status")):
            time.sleep(0.01)
        yield
    finally:
        os.kill(int(pid), signal.SIGCONT)


def frozen_daemon(directory: str, pid: str) -> None:
    """A timeout expires while the daemon is frozen, and the request leaves no lock behind."""
    import lockfs

    locks = lockfs.Locks(directory)
    with frozen(pid), check.assertRaises(lockfs.LockTimeoutError), locks.lock("a", timeout=0.1):
        pass
    with locks.lock("a"):
        print("ok")


def frozen_conversion(directory: str, pid: str) -> None:
    """A conversion that has timed out is undone, although the daemon grants it when it thaws."""
    import lockfs

    locks = lockfs.Locks(directory)
    with locks.lock("a", shared=True) as lock:
        with frozen(pid):
            check.assertRaises(lockfs.LockTimeoutError, lock.convert, "ex", timeout=0.1)
        with locks.lock("a", shared=True):
            check.assertEqual(lock.mode, "pr")
    print("ok")


def abandoned_conversion(directory: str, pid: str) -> None:
    """The daemon may have granted PR, so the holder must not continue under CW."""
    import asyncio

    import lockfs

    def time_out(lock):
        check.assertRaises(lockfs.LostError, lock.convert, "pr", timeout=0.1)

    def cancel(lock):
        with check.assertRaises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(lock.aconvert("pr"), 1))

    def interrupt(lock):
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        signal.alarm(1)
        check.assertRaises(KeyboardInterrupt, lock.convert, "pr")

    for abandon in (time_out, cancel, interrupt):
        request = lockfs.Locks(directory).lock("a", mode="cw")
        lock = request.acquire()
        with frozen(pid):
            abandon(lock)
            check.assertTrue(lock.lost.is_set(), abandon)
        check.assertRaises(lockfs.LostError, request.release)
    print("ok")


def older_daemon(directory: str) -> None:
    """With lockfs 0.9, each call either works or names the version that it needs."""
    import lockfs

    locks = lockfs.Locks(directory)
    with locks.lock("a", mode="cw") as lock:
        for name, call in (
            ("lock_directory", locks.lock_directory().acquire),
            ("invalidate_on_error", locks.lock("b", invalidate_on_error=True).acquire),
            ("Slots", lambda: lockfs.Slots(f"{directory}-slots", 1)),
            ("status", lambda: locks.status("a")),
            ("observe", lambda: next(locks.observe("missing"))),
        ):
            check.assertRaisesRegex(lockfs.UnsupportedError, f"{name}.* needs lockfs 0.10", call)
        lock.convert("ex")
        lock.set_value(b"new")
        check.assertIn(b"new", locks.watch("a"))
        while not lock.wanted.is_set():
            check.assertRaises(lockfs.LockTimeoutError, locks.lock("a", timeout=0.1).acquire)
    print("ok")


def survived_outage(directory: str, voter_pid: str) -> None:
    """A holder that last read its lease late in an outage, and then did not run, keeps its lock."""
    import lockfs
    from lockfs import _ioctl

    locks = lockfs.Locks(directory)
    with locks.lock("a") as lock:
        file = lock._claim._files[f"{directory}/a"]
        os.kill(int(voter_pid), signal.SIGSTOP)
        try:
            while not file._directory.lease.is_ending:
                time.sleep(0.01)
            file._mutex.acquire()  # This holds up the thread that reads the lease.
        finally:
            os.kill(int(voter_pid), signal.SIGCONT)

        # After a pause, the deadline can be checked before the lease has been read again.
        lease = file._directory.lease
        while _ioctl.now() <= lease.asked_at + lease.left:
            file._watcher._progress += 1  # A pause does not count as the daemon's silence.
            time.sleep(0.01)
        file.check_deadline(silence=0)
        file._mutex.release()
    print("ok")


if __name__ == "__main__":
    kept_until_exit = globals()[sys.argv[1]](*sys.argv[2:])
