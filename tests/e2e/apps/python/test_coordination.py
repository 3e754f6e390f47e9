"""Tests of what fs/python offers beyond plain locks, with the mount point in $M.

Each feature's tests run on the mount and on the stand-ins, so that the two cannot drift apart.
"""

import asyncio
import itertools
import multiprocessing
import os
import pickle
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import lockfs
from test_locks import await_no_descriptors, eventually, is_free

COMPATIBLE = {
    "nl": "nl cr cw pr pw ex",
    "cr": "nl cr cw pr pw",
    "cw": "nl cr cw",
    "pr": "nl cr pr",
    "pw": "nl cr",
    "ex": "nl",
}


def take(create_request: Callable[..., Any], *key: object, **options: object) -> lockfs.Lock:
    with create_request(*key, **options) as lock:
        return lock


def lock_b_and_then_a(locks: lockfs.Locks) -> None:
    with locks.lock("b"):
        take(locks.lock, "a", detect_deadlocks=True)


def await_explanation(pattern: str, time_out: Callable[[], object]) -> None:
    """Repeat a timeout, because a slow daemon is not waited for."""
    while True:
        try:
            time_out()
        except lockfs.LockTimeoutError as error:
            _, explanation = str(error).split(": timed out waiting for the lock")
            if explanation:
                assert re.fullmatch(f"; {pattern} by [^;]+:{os.getpid()}/[^;]+", explanation), error
                return
        else:
            raise AssertionError("the lock was granted")


class Directories:
    def test_directory_admits_only_its_own_task(self) -> None:
        with self.locks.lock_directory() as lock:
            self.assertGreater(lock.token, 0)
            self.assertFalse(self.elsewhere(is_free, self.locks, "a", shared=True))
            waiter = self.pool.submit(take, self.locks.lock, "a")
            lock.wanted.wait()
            own = take(self.locks.lock, "a")
        self.assertGreater(waiter.result().token, own.token)

    async def test_sublocks_work_from_anywhere_until_the_release(self) -> None:
        async with self.locks.lock_directory(inherit=False) as directory:
            self.assertFalse(await asyncio.to_thread(is_free, self.locks, "a"))
            self.assertTrue(self.elsewhere(is_free, directory, "a"))
            async with directory.lock_all(["a", "b"]):
                self.assertFalse(is_free(directory, "b"))
                self.assertFalse(self.elsewhere(is_free, self.locks, "c"))
            late = directory.lock("a")
        self.assertRaisesRegex(lockfs.LockError, "was released", late.acquire)

    def test_lost_directory_has_no_new_sublocks(self) -> None:
        with suppress(lockfs.LostError):
            with self.locks.lock_directory(ttl=3) as directory:
                directory.lost.wait()
        self.assertRaises(lockfs.LostError, take, directory.lock, "a")

    async def test_shared_directory_excludes_only_writers(self) -> None:
        async with self.locks.lock_directory(shared=True):
            self.assertTrue(self.elsewhere(is_free, self.locks, "a", shared=True))
            self.assertFalse(self.elsewhere(is_free, self.locks, "a"))

    def test_waiting_directory_does_not_hang_a_holder_of_keys(self) -> None:
        with self.locks.lock("a"):
            migration = self.pool.submit(take, self.locks.lock_directory)
            directory = self.locks._directory
            eventually(lambda: directory.read_report(directory.prefix + ".lock").waiters)
            take(self.locks.lock, "b")
            self.elsewhere(take, self.locks.lock, "c")
            self.assertFalse(migration.done())
        migration.result()

    def test_timeout_says_what_was_in_the_way(self) -> None:
        locks = self.make_locks(keep_values=False)

        def lock_key() -> None:
            self.elsewhere(take, locks.lock, "a", timeout=0.05)

        def lock_directory() -> None:
            self.elsewhere(lambda: asyncio.run(locks.lock_directory(timeout=0.05).aacquire()))

        with locks.lock("a"):
            await_explanation("it is held in EX", lock_key)
            await_explanation(r"\S*a is held in EX", lock_directory)
        with locks.lock_directory(shared=True):
            await_explanation(r"the directory \S+ is held in PR", lock_key)


class Modes:
    def test_compatibility(self) -> None:
        for held, compatible in COMPATIBLE.items():
            with self.locks.lock("a", mode=held.upper()) as lock:
                self.assertEqual((lock.mode, lock.token > 0), (held, held in ("pw", "ex")))
                free = [mode for mode in COMPATIBLE if is_free(self.locks, "a", mode=mode)]
                self.assertEqual(free, compatible.split())

    def test_bad_modes_are_refused(self) -> None:
        self.assertRaisesRegex(ValueError, "one of", self.locks.lock, "a", mode="ex,wait=0")
        self.assertRaisesRegex(ValueError, "contra", self.locks.lock, "a", mode="ex", shared=True)
        with self.locks.lock("a") as lock:
            self.assertRaises(TypeError, lock.convert, None)
            self.assertRaises(ValueError, lock.convert, "pr", timeout=-1)
        self.assertRaisesRegex(lockfs.LockError, "released", lock.convert, "pr")

    def test_every_conversion(self) -> None:
        self.write("a", b"1")
        with self.locks.lock("a", mode="nl") as lock:
            for mode in itertools.chain(*itertools.product(COMPATIBLE, repeat=2)):
                lock.convert(mode)
                self.assertEqual((lock.mode, lock.value), (mode, b"" if mode == "nl" else b"1"))
                self.assertEqual(is_free(self.locks, "a", mode="pr"), "pr" in COMPATIBLE[mode])

    async def test_conversion_waits_and_refreshes_the_lock(self) -> None:
        async with self.locks.lock("a", mode="cr") as lock:
            async with self.locks.lock("a", mode="pw") as writer:
                conversion = asyncio.create_task(lock.aconvert("ex"))
                await writer.wanted.wait_async()
                self.assertRaisesRegex(lockfs.LockError, "already", lock.convert, "nl")
                writer.set_value(b"1")
            await conversion
            self.assertEqual(lock.value, b"1")
            self.assertGreater(lock.token, writer.token)
            lock.set_value(b"2")
            await lock.aconvert("pr")
            self.assertEqual((lock.value, lock.token), (b"2", 0))
            self.assertRaisesRegex(lockfs.LockError, "shared", lock.set_value, b"3")

    async def test_failed_conversion_keeps_the_old_mode(self) -> None:
        with self.locks.lock("a", shared=True) as lock:
            with self.locks.lock("a", shared=True) as other:
                conversion = asyncio.create_task(lock.aconvert("ex"))
                await other.wanted.wait_async()
                conversion.cancel()
                await asyncio.wait([conversion])
                self.assertRaises(lockfs.BusyError, lock.convert, "ex", timeout=0)
                await_explanation("it is held in PR", lambda: lock.convert("ex", timeout=0.05))
            take(self.locks.lock, "a", shared=True)
            self.assertEqual((lock.mode, is_free(self.locks, "a")), ("pr", False))

    async def test_upgrade_can_be_canceled_at_any_moment(self) -> None:
        async with self.locks.lock("a", shared=True) as lock:
            for i in range(50):
                conversion = asyncio.create_task(lock.aconvert("ex"))
                await asyncio.sleep(i / 20000)
                conversion.cancel()
                await asyncio.wait([conversion])
                if not conversion.cancelled():
                    await lock.aconvert("pr")
                take(self.locks.lock, "a", shared=True)
                self.assertEqual(lock.mode, "pr")

    def test_loss_ends_a_conversion(self) -> None:
        with self.locks.lock("a", shared=True), self.assertRaises(lockfs.LostError):
            with self.locks.lock("a", shared=True, ttl=1.5) as lock:
                lock.convert("ex")

    def test_release_ends_a_conversion(self) -> None:
        with self.locks.lock("a", shared=True) as other:
            with self.locks.lock("a", shared=True) as lock:
                conversion = self.pool.submit(lock.convert, "ex")
                other.wanted.wait()
            self.assertRaisesRegex(lockfs.LockError, "released", conversion.result)


class Wanted:
    def test_wanted_follows_the_mode(self) -> None:
        with self.locks.lock("a") as lock:
            writer = self.pool.submit(take, self.locks.lock, "a", mode="pw")
            lock.wanted.wait()
            lock.convert("pr")
            lock.wanted.wait()
            lock.convert("cr")
            writer.result()
            self.assertFalse(is_free(self.locks, "a"))
            self.assertFalse(lock.wanted.wait(0.05))
            self.pool.submit(take, self.locks.lock, "a")
            lock.wanted.wait()

    def test_waiter_from_before_the_grant_counts(self) -> None:
        request = self.locks.lock("a")
        with self.locks.lock("a"):
            second = self.pool.submit(request.acquire)
            eventually(lambda: self.locks.status("a").waiters == 1)
            self.pool.submit(take, self.locks.lock, "a")
            eventually(lambda: self.locks.status("a").waiters == 2)
        second.result().wanted.wait()
        request.release()

    def test_waiter_is_not_forgotten_among_many_values(self) -> None:
        with self.locks.lock("a", mode="cr") as lock:
            with self.locks.lock("a", mode="pw") as writer:
                self.pool.submit(take, self.locks.lock, "a")
                writer.wanted.wait()
                for i in range(70):
                    writer.set_value(b"%d" % i)
            lock.wanted.wait()

    def test_loss_sets_wanted(self) -> None:
        with self.assertRaises(lockfs.LostError), self.locks.lock("a", ttl=1) as lock:
            lock.wanted.wait()


class Renewals:
    def test_renewal_reaches_every_key_of_a_set(self) -> None:
        with self.assertRaises(lockfs.LostError), self.locks.lock_all(["a", "b"], ttl=3600) as held:
            self.assertRaises(ValueError, held.renew, 0)
            held.renew(1)
            self.elsewhere(take, self.locks.lock_all, ["a", "b"])

    async def test_renewal_waits_for_a_conversion(self) -> None:
        with self.locks.lock("a", shared=True), self.locks.lock("a", shared=True, ttl=3600) as lock:
            conversion = asyncio.create_task(lock.aconvert("ex", timeout=0.2))
            await asyncio.sleep(0)
            await lock.arenew()
            with self.assertRaises(lockfs.LockTimeoutError):
                await conversion
        self.assertRaisesRegex(lockfs.LockError, "was released", lock.renew)

    def test_leader_whose_ttl_expires_campaigns_again(self) -> None:
        terms = itertools.count(1)

        def serve(lock: lockfs.Lock) -> int:
            term = next(terms)
            if term == 1:
                lock.renew(0.001)
                lock.lost.wait()
            lock.renew()
            return term

        self.assertEqual(self.locks.lead("a", serve, ttl=3600), 2)


class Stops:
    def test_stop_ends_a_wait_and_leaves_a_holder_alone(self) -> None:
        for request in (
            partial(self.locks.lock, "a"),
            partial(self.locks.lock_all, ["a"]),
            self.locks.lock_directory,
            self.make_slots(1).lock,
        ):
            stop = threading.Event()
            with request(stop=stop) as held:
                waiter = self.pool.submit(take, request, stop=stop)
                lock = held["a"] if isinstance(held, lockfs.LockSet) else held
                lock.wanted.wait()
                stop.set()
                self.assertRaises(lockfs.StoppedError, waiter.result)
                self.assertFalse(held.lost.is_set())
            self.assertRaises(lockfs.StoppedError, take, request, stop=stop)
            take(request)


class Deadlocks:
    def expect_deadlock_with(self, rival: Executor) -> None:
        with self.locks.lock("a") as lock:
            outcome = rival.submit(lock_b_and_then_a, self.locks)
            lock.wanted.wait()
            with self.assertRaises(lockfs.DeadlockError):
                take(self.locks.lock, "b", detect_deadlocks=True)
        outcome.result()

    def test_deadlock_between_threads(self) -> None:
        with ThreadPoolExecutor(1) as rival:
            # Without the GIL, a thread that starts inside a block counts as its worker.
            rival.submit(int).result()
            self.expect_deadlock_with(rival)

    def test_two_readers_upgrade(self) -> None:
        barrier = threading.Barrier(2)

        def upgrade() -> None:
            with self.locks.lock("a", shared=True) as lock:
                barrier.wait()
                lock.convert("ex")

        workers = [self.pool.submit(upgrade) for _ in range(2)]
        outcomes = [type(worker.exception()) for worker in workers]
        self.assertCountEqual(outcomes, [lockfs.DeadlockError, type(None)])


class Marks:
    def is_valid(self) -> bool:
        with self.locks.lock("a") as lock:
            was_valid = lock.valid
            lock.set_value(b"repaired")
            return was_valid

    def test_any_exception_marks_the_value(self) -> None:
        for error in (KeyError(), SystemExit(0)):
            with suppress(type(error)), self.locks.lock("a") as lock:
                lock.set_value(b"begun")
                raise error
            self.assertFalse(self.is_valid())
        with suppress(ZeroDivisionError):
            self.locks.lead("a", lambda _: 1 / 0)
        self.assertFalse(self.is_valid())

    async def test_cancellation_marks_the_value(self) -> None:
        async def work() -> None:
            async with self.locks.lock("a", mode="pr") as lock:
                await lock.aconvert("pw")
                asyncio.current_task().cancel()
                await asyncio.Event().wait()

        await asyncio.wait([asyncio.create_task(work())])
        self.assertFalse(self.is_valid())

    def test_expired_ttl_marks_the_value(self) -> None:
        with suppress(lockfs.LostError):
            with self.locks.lock("a", ttl=2) as lock:
                lock.lost.wait()
        self.assertFalse(self.is_valid())

    async def test_finished_work_and_work_that_never_began_mark_nothing(self) -> None:
        take(self.locks.lock, "a")
        async with self.locks.lock("a"):
            pass
        request = self.locks.lock("a")
        await request.aacquire()
        await request.arelease()
        with self.locks.lock("b"), self.assertRaises(lockfs.BusyError):
            take(self.locks.lock_all, ["a", "b"], timeout=0)
        with suppress(KeyError), self.locks.lock("a") as lock:
            lock.convert("pr")
            raise KeyError
        self.assertTrue(self.is_valid())


class Semaphores:
    async def test_waiter_gets_whichever_slot_is_released(self) -> None:
        slots = self.make_slots(2)
        async with slots.lock() as first:
            async with slots.lock(timeout=0) as second:
                self.assertEqual({first.slot, second.slot}, {1, 2})
                self.assertRaises(lockfs.BusyError, take, slots.lock, timeout=0)
                waiter = self.pool.submit(take, slots.lock)
                await first.wanted.wait_async()
            self.assertEqual(waiter.result().slot, second.slot)
            self.assertGreater(waiter.result().token, second.token)

    async def test_crowd_never_shares_a_slot(self) -> None:
        slots = self.make_slots(3)
        free = {1, 2, 3}

        async def work() -> None:
            async with slots.lock() as lock:
                free.remove(lock.slot)
                await asyncio.sleep(0.01)
                free.add(lock.slot)

        await asyncio.gather(*(work() for _ in range(40)))

    def test_slot_has_the_options_of_a_key(self) -> None:
        slots = self.make_slots(1)
        with suppress(KeyError), slots.lock(invalidate_on_error=True) as lock:
            await_explanation(r"\S*1 is held in EX", lambda: take(slots.lock, timeout=0.05))
            self.assertRaisesRegex(lockfs.LockError, "always exclusive", lock.convert, "pr")
            raise KeyError
        self.assertFalse(take(slots.lock).valid)
        with self.assertRaises(lockfs.LostError), slots.lock(ttl=0.5) as lock:
            lock.lost.wait()

    def test_bad_counts_are_refused(self) -> None:
        self.assertRaises(ValueError, self.make_slots, 0)
        self.assertRaises(TypeError, self.make_slots, "2")


class Following:
    def test_watch_yields_each_new_value_once(self) -> None:
        stop = threading.Event()
        values = self.locks.watch("a:1", stop=stop)
        self.assertEqual(next(values), b"")
        for value in (b"1", b"2"):
            change = self.pool.submit(next, values)
            self.write("a:1", value)
            self.assertEqual(change.result(), value)
        rest = self.pool.submit(list, values)
        self.write("a:1", b"2")
        stop.set()
        self.assertEqual(rest.result(), [])

    async def test_watch_follows_a_key_whose_file_comes_and_goes(self) -> None:
        locks = self.make_locks(keep_values=False)
        values = asyncio.Queue()

        async def watch() -> None:
            async for value in locks.awatch("a"):
                values.put_nowait(value)

        task = asyncio.create_task(watch())
        for value in (b"1", b"2", b"3"):
            self.assertEqual(await values.get(), b"")
            async with locks.lock("a") as lock:
                await lock.aset_value(value)
                self.assertEqual(await values.get(), value)
                await lock.aset_value(b"")
        task.cancel()
        await asyncio.wait([task])

    async def test_observer_never_sees_a_former_leaders_value(self) -> None:
        leaders = self.locks.observe("a")

        def serve(lock: lockfs.Lock) -> None:
            leader = next(leaders)
            self.assertEqual(
                (leader.value, leader.pid, leader.token), (b"", os.getpid(), lock.token)
            )
            lock.set_value(b"address")
            self.assertEqual(next(leaders).value, b"address")

        for _ in range(2):
            self.assertIsNone(next(leaders))
            self.locks.lead("a", serve)
        with self.locks.lock("a", shared=True):
            async for leader in self.locks.aobserve("a"):
                self.assertIsNone(leader)
                break

    async def test_status(self) -> None:
        self.assertEqual(self.locks.status("a"), lockfs.Status([], 0))
        with self.locks.lock("a", mode="nl"), self.locks.lock("a", mode="cr"):
            with self.locks.lock("a", mode="pw") as lock:
                self.pool.submit(take, self.locks.lock, "a")
                lock.wanted.wait()
                status = await self.locks.astatus("a")
        holders = [(holder.mode, holder.token) for holder in status.holders]
        self.assertEqual((sorted(holders), status.waiters), ([("cr", 0), ("pw", lock.token)], 1))
        for holder in status.holders:
            self.assertEqual(holder.pid, os.getpid())
            self.assertTrue(holder.host and holder.command)
            self.assertLess(abs(datetime.now(timezone.utc) - holder.since), timedelta(hours=1))


class Order:
    async def test_tasks_are_served_in_the_order_of_their_requests(self) -> None:
        async def handle(request: Any, number: int, served: list[int]) -> None:
            async with request:
                served.append(number)

        slots = self.make_slots(1)
        locks = self.make_locks(keep_values=False)  # A release can delete the key's file.
        for create_request in [lambda: locks.lock("a")] * 10 + [slots.lock]:
            served: list[int] = []
            await asyncio.gather(*(handle(create_request(), n, served) for n in range(30)))
            self.assertEqual(served, list(range(30)))

    async def test_readers_do_not_wait_for_each_others_answers(self) -> None:
        readers = [self.locks.lock("a", shared=True) for _ in range(3)]
        async with self.locks.lock("a"):
            grants = asyncio.gather(*(reader.aacquire() for reader in readers))
            await asyncio.to_thread(eventually, lambda: self.locks.status("a").waiters == 3)
        await grants
        await asyncio.gather(*(reader.arelease() for reader in readers))


class Contract(
    Directories, Order, Modes, Wanted, Renewals, Stops, Deadlocks, Marks, Semaphores, Following
):
    def setUp(self) -> None:
        self.locks = self.make_locks(keep_values=True)
        self.pool = ThreadPoolExecutor(4)
        self.addCleanup(self.pool.shutdown)
        # On a very slow machine, a watch could yield None at any time.
        patience = mock.patch("lockfs._following._MAX_SILENCE", 3600)
        patience.start()
        self.addCleanup(patience.stop)

    def elsewhere(self, function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Call a function as another task."""
        return self.pool.submit(function, *arguments, **options).result()

    def write(self, key: str, value: bytes) -> None:
        with self.locks.lock(key) as lock:
            lock.set_value(value)


class Fake(Contract, unittest.IsolatedAsyncioTestCase):
    make_locks = lockfs.FakeLocks
    make_slots = lockfs.FakeSlots

    def test_watch_raises_the_error_of_its_stop(self) -> None:
        stop = mock.Mock()
        stop.is_set.side_effect = [False, False, False, BrokenPipeError]
        with self.assertRaises(BrokenPipeError):
            list(self.locks.watch("a", stop=stop))

    def test_directory_and_slot_can_be_revoked(self) -> None:
        with self.assertRaises(lockfs.LostError), self.locks.lock_directory():
            self.locks.revoke_directory()
        slots = lockfs.FakeSlots(1)
        with self.assertRaises(lockfs.LostError), slots.lock() as lock:
            slots.revoke(lock.slot)


class Mounted(Contract, unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.top = Path(tempfile.mkdtemp(dir=os.environ["M"]))
        super().setUp()

    def tearDown(self) -> None:
        await_no_descriptors(self.top)

    def make_locks(self, keep_values: bool) -> lockfs.Locks:
        return lockfs.Locks(self.top / str(keep_values), keep_values=keep_values)

    def make_slots(self, count: int) -> lockfs.Slots:
        return lockfs.Slots(self.top / "slots", count)

    def test_deadlock_between_processes(self) -> None:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as rival:
            self.expect_deadlock_with(rival)

    def test_new_or_deleted_tenant_becomes_a_directory(self) -> None:
        path = self.top / "tenants/acme"
        tenant = lockfs.Locks(path, lazy=True)
        for _ in range(2):
            with tenant.lock_directory():
                self.assertTrue(is_free(lockfs.Locks(path), "a"))
                self.assertFalse(self.elsewhere(is_free, lockfs.Locks(path), "a"))
            eventually(lambda: not os.listdir(path))
            path.rmdir()

    def test_exit_marks_the_value(self) -> None:
        program = """if True:
            import lockfs, os, sys
            locks = lockfs.Locks(sys.argv[1] + "/True", keep_values=True)
            locks.lock("a").acquire()
            locks.lock("b", mode="pr").acquire().convert("ex")
            locks.lock("c", invalidate_on_error=False).acquire()
            lockfs.Slots(sys.argv[1] + "/slots", 1).lock(invalidate_on_error=True).acquire()
            os._exit(0)
        """
        subprocess.run([sys.executable, "-c", program, self.top], check=True)
        self.assertEqual([take(self.locks.lock, key).valid for key in "abc"], [False] * 3)
        self.assertFalse(take(self.make_slots(1).lock).valid)

    def test_slots_are_those_of_the_command(self) -> None:
        slots = pickle.loads(pickle.dumps(self.make_slots(1)))
        command = [os.environ["BIN"], "run", "--slots", "1", self.top / "slots", "true"]
        with slots.lock() as lock:
            job = self.pool.submit(subprocess.run, command, check=True, capture_output=True)
            lock.wanted.wait()
            self.assertFalse(lock.lost.wait(3.5), "the slot has kept its provisional TTL")
            self.assertFalse(job.done())
        job.result()

    def test_waiter_gets_a_slot_that_is_added(self) -> None:
        slots = self.make_slots(1)
        with slots.lock() as lock, self.assertLogs("lockfs", "WARNING"):
            waiter = self.pool.submit(take, self.make_slots(2).lock)
            lock.wanted.wait()
            os.setxattr(self.top / "slots", "user.lockfs.slots", b"2")
            self.assertEqual(waiter.result().slot, 2)
            self.assertRaises(lockfs.BusyError, slots.lock(timeout=0).acquire)
        self.assertEqual(take(slots.lock).slot, 1)

    def test_daemon_that_exits_right_after_a_release_causes_no_loss(self) -> None:
        def read_from_draining_daemon(fd: int, size: int) -> bytes:
            text = os.read(fd, size).replace(b"draining=0", b"draining=1")
            return b"" if b"\nreleased " in text else text

        with mock.patch("lockfs._channel.read_descriptor", read_from_draining_daemon):
            self.assertFalse(take(self.locks.lock, "a").lost.is_set())

    def test_calls_that_only_look_create_nothing(self) -> None:
        locks = lockfs.Locks(self.top / "acme", lazy=True)

        def look() -> None:
            self.assertEqual(locks.status("a"), lockfs.Status([], 0))
            self.assertEqual((locks.locked("a"), locks.read_value("a")), (False, b""))
            self.assertEqual((next(locks.watch("a")), next(locks.observe("a"))), (b"", None))
            self.assertEqual((next(locks.watch_all()), next(locks.observe_all())), ({}, {}))
            slots = lockfs.Slots(self.top / "acme", 2, lazy=True)
            self.assertEqual(slots.status(), lockfs.Status([], 0))

        look()
        (self.top / "acme").mkdir()
        attributes = os.listxattr(self.top / "acme")
        look()
        self.assertEqual(os.listxattr(self.top / "acme"), attributes)

    def test_watch_follows_the_name_of_its_directory(self) -> None:
        locks = lockfs.Locks(self.top / "acme/settings", lazy=True)
        values = locks.watch("a")
        self.assertEqual(next(values), b"")
        (self.top / "acme/settings").mkdir(parents=True)
        (self.top / "acme/settings/a").write_bytes(b"1")
        self.assertEqual(next(values), b"1")

        create = "mkdir -p new/settings && printf 1 >new/settings/a && mv new acme"
        for remove in ("rm -r acme", "mv acme old"):
            for script, value in ((remove, b""), (create, b"1")):
                change = self.pool.submit(next, values)
                subprocess.run(script, shell=True, cwd=self.top, check=True)
                self.assertEqual(change.result(), value)
                self.assertEqual((self.top / "acme").exists(), script == create)

    async def test_watches_of_one_key_share_a_stream(self) -> None:
        self.write("a", b"1")
        watches = [self.make_locks(keep_values=True).awatch("a") for _ in range(50)]
        for values in watches:
            self.assertEqual(await values.__anext__(), b"1")
        with mock.patch("lockfs._mount.EventStream", wraps=lockfs._mount.EventStream) as streams:
            changes = asyncio.gather(*(values.__anext__() for values in watches))
            await asyncio.sleep(0)  # They all start to wait.
            self.assertEqual(next(self.locks.watch("a")), b"1")
            self.write("a", b"2")
            self.assertEqual(set(await changes), {b"2"})
        self.assertEqual(streams.call_count, 1)

    def test_watch_is_woken_by_a_shell(self) -> None:
        values = self.locks.watch("a")
        self.assertEqual(next(values), b"")
        with mock.patch("lockfs._following._LOOK_INTERVAL", 3600):
            for script, value in (
                ("echo 1 >a@ex,create", b"1\n"),
                ("echo 2 >b; mv b a", b"2\n"),
                ("echo 3 >a", b"3\n"),
                ("rm a", b""),
            ):
                change = self.pool.submit(next, values)
                subprocess.run(script, shell=True, cwd=self.top / "True", check=True)
                self.assertEqual(change.result(), value)


if __name__ == "__main__":
    unittest.main()
