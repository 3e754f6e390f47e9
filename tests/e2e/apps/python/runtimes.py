"""Scenarios that need a process of their own: runtimes.py SCENARIO DIR [ARGUMENT…].

Each prints "ok" if it passes. python_runtimes_test.go runs them, and has the time limit.
"""

import asyncio
import ctypes
import importlib
import os
import resource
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
    if library == "gevent":
        wait_without_descriptors(directory, green)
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

    is_healthy = threading.Event()
    with locks.register("m", b"up", check=is_healthy.wait):
        spawn(is_healthy.set)
        check.assertTrue(any("m" in members for members in locks.observe_all()))
    with locks.lock("m"):
        pass


def wait_without_descriptors(directory: str, gevent: Any) -> None:
    import lockfs

    locks = lockfs.Locks(directory)
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))

    def read() -> None:
        with locks.lock("e", shared=True):
            pass

    with locks.lock("e"):
        readers = [gevent.spawn(read) for _ in range(100)]
        await_waiters(f"{directory}/e", len(readers))
    gevent.joinall(readers, raise_error=True)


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


def detach(directory: str) -> None:
    """A child keeps its own locks when its parent exits, and with it the parent's channel."""
    import lockfs

    locks = lockfs.Locks(directory)
    locks.lock("parent").acquire()
    reader, writer = os.pipe()
    if os.fork():
        os.read(reader, 1)
        os._exit(0)
    os.setsid()
    with locks.lock("child") as lock:
        os.write(writer, b"!")
        with locks.lock("parent"):
            lock.set_value(b"still held")
    print("ok")


def change_user(directory: str) -> None:
    """A server that drops its privileges keeps its locks, and takes new ones as the new user."""
    import lockfs

    locks = lockfs.Locks(directory, keep_values=True)
    os.chmod(directory, 0o777)
    with locks.lock("root"):
        os.setuid(65534)
        with locks.lock("nobody") as lock:
            lock.set_value(b"x")
        check.assertRaises(lockfs.BusyError, locks.lock("root", timeout=0).acquire)
    check.assertEqual(os.stat(f"{directory}/nobody").st_uid, 65534)
    print("ok")


def many_keys(directory: str, count: str, descriptor_limit: str) -> None:
    """A lock needs no descriptor."""
    import lockfs

    resource.setrlimit(resource.RLIMIT_NOFILE, (int(descriptor_limit), int(descriptor_limit)))
    locks = lockfs.Locks(directory)
    requests = [locks.lock(key) for key in range(int(count))]
    batches = [requests[start : start + 1000] for start in range(0, len(requests), 1000)]

    async def hold_all() -> None:
        for batch in batches:
            await asyncio.gather(*(request.aacquire() for request in batch))
        for key in (0, len(requests) - 1):
            with check.assertRaises(lockfs.BusyError):
                await locks.lock(key, timeout=0).aacquire()
        for batch in batches:
            await asyncio.gather(*(request.arelease() for request in batch))

    asyncio.run(hold_all())
    print("ok")


def read_only_mount(directory: str, read_only: str) -> None:
    """Requests work through a read-only bind mount, which has the value b"1" for the key "a"."""
    import lockfs

    with lockfs.Locks(read_only).lock("a", shared=True) as lock:
        check.assertEqual(lock.value, b"1")
        check.assertEqual(len(lockfs.Locks(read_only).status("a").holders), 1)
        with lockfs.Locks(directory).lock("b") as other:  # It shares the channel.
            other.set_value(b"2")
    with lockfs.Locks(read_only).lock("a") as lock:
        check.assertRaisesRegex(OSError, "Read-only", lock.set_value, b"2")
    print("ok")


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


def survived_outage(directory: str, voter_pid: str) -> None:
    """A holder that last read its lease late in an outage, and then did not run, keeps its lock."""
    import lockfs
    from lockfs._threads import now

    locks = lockfs.Locks(directory)
    with locks.lock("a") as lock:
        channel = lock._claim._files[f"{directory}/a"]._channel
        mutex = lock._claim._scheduler._mutex
        os.kill(int(voter_pid), signal.SIGSTOP)
        try:
            while channel.lease._deadline - now() > 6:
                time.sleep(0.01)
            mutex.acquire()  # This holds up all of the package's threads.
        finally:
            os.kill(int(voter_pid), signal.SIGCONT)

        # After a pause, the deadline can be checked before the lease has been read again.
        while channel.lease.is_valid():
            time.sleep(0.01)
        channel.lease.tick()
        channel._check_lease()
        mutex.release()
    print("ok")


if __name__ == "__main__":
    kept_until_exit = globals()[sys.argv[1]](*sys.argv[2:])
