"""Tests of who may take the keys below a directory that the process has locked."""

from __future__ import annotations

import asyncio
import contextvars
import os
import pickle
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import lockfs

SUBLOCK_ADVICE = r"directory\.lock\(key\)"


def is_free(locks: lockfs.Locks, key: str) -> bool:
    try:
        with locks.lock(key, timeout=0):
            return True
    except lockfs.BusyError:
        return False


class Contract:
    orders: lockfs.Locks

    def setUp(self) -> None:
        self.pool = ThreadPoolExecutor(1)
        self.addCleanup(self.pool.shutdown)
        self.orders._directory.own_lock_wait = 0.05

    def gets_order_in(self, context: contextvars.Context) -> bool:
        return self.pool.submit(context.run, is_free, self.orders, "1").result()

    async def gets_order(self) -> bool:
        return is_free(self.orders, "1")

    async def ship(self, **options: object) -> None:
        async with self.orders.lock("1", **options):
            pass

    @contextmanager
    def whole_tenant(self) -> Iterator[None]:
        with self.orders.lock_directory():
            yield

    def test_directory_admits_only_the_thread_in_its_block(self) -> None:
        with self.orders.lock_directory():
            self.assertTrue(is_free(self.orders, "1"))
            self.assertTrue(contextvars.Context().run(is_free, self.orders, "1"))
            self.assertTrue(asyncio.run(self.gets_order()))
            self.assertFalse(self.pool.submit(is_free, self.orders, "1").result())
            self.assertFalse(self.gets_order_in(contextvars.copy_context()))

    def test_block_can_be_wrapped(self) -> None:
        with self.whole_tenant():
            self.assertTrue(is_free(self.orders, "1"))
        with ExitStack() as stack:
            stack.enter_context(self.orders.lock_directory())
            self.assertTrue(is_free(self.orders, "1"))

    def test_directory_admits_only_the_asyncio_task_in_its_block(self) -> None:
        async def main() -> None:
            async with self.orders.lock_directory():
                self.assertTrue(await self.gets_order())
                self.assertFalse(await asyncio.create_task(self.gets_order()))
                self.assertFalse(await asyncio.to_thread(is_free, self.orders, "1"))
            with self.orders.lock_directory():
                self.assertTrue(await self.gets_order())
                self.assertFalse(await asyncio.create_task(self.gets_order()))

        asyncio.run(main())

    def test_later_job_on_the_holders_thread_is_not_admitted(self) -> None:
        for dependency in (self.whole_tenant(), self.orders.lock_directory()):
            self.pool.submit(dependency.__enter__).result()
            self.assertFalse(self.pool.submit(is_free, self.orders, "1").result())
            self.assertFalse(self.gets_order_in(contextvars.Context()))
            dependency.__exit__(None, None, None)

    def test_thread_that_is_lent_to_another_context_is_not_admitted(self) -> None:
        dependency = self.whole_tenant()
        contextvars.Context().run(dependency.__enter__)
        self.assertFalse(contextvars.Context().run(is_free, self.orders, "1"))
        dependency.__exit__(None, None, None)

    def test_holder_without_a_block_is_shown_the_sublock(self) -> None:
        request = self.orders.lock_directory()
        directory = request.acquire()
        with self.assertRaisesRegex(lockfs.DeadlockError, SUBLOCK_ADVICE):
            self.orders.lock("1").acquire()
        with directory.lock("1"):
            pass
        request.release()

    def test_worker_of_the_block_is_shown_the_sublock(self) -> None:
        async def main() -> None:
            async with self.orders.lock_directory():
                with self.assertRaisesRegex(lockfs.DeadlockError, SUBLOCK_ADVICE):
                    await asyncio.create_task(self.ship())
                with self.assertRaisesRegex(lockfs.DeadlockError, SUBLOCK_ADVICE):
                    await asyncio.to_thread(self.orders.lock("1").acquire)

        asyncio.run(main())

    def test_job_from_outside_the_block_waits_even_under_the_same_leader(self) -> None:
        async def work(_: lockfs.Lock) -> None:
            is_migrating = asyncio.Event()

            async def ship_later() -> None:
                await is_migrating.wait()
                await self.ship(timeout=0.5)

            shipping = asyncio.create_task(ship_later())
            async with self.orders.lock_directory():
                is_migrating.set()
                with self.assertRaises(lockfs.LockTimeoutError):
                    await shipping

        asyncio.run(lockfs.FakeLocks().alead("scheduler", work))

    def test_reader_that_waits_for_somebody_else_is_not_deadlocked(self) -> None:
        writer = self.orders.lock("1", mode="cw")
        self.pool.submit(writer.acquire).result()
        directory = self.orders.lock_directory(mode="cr")
        directory.acquire()
        with self.assertRaises(lockfs.LockTimeoutError):
            self.orders.lock("1", shared=True, timeout=0.5).acquire()
        directory.release()
        writer.release()

    def test_directory_that_waits_for_its_callers_key_fails(self) -> None:
        with self.orders.lock("1"), self.assertRaisesRegex(lockfs.DeadlockError, "release"):
            with self.orders.lock_directory():
                pass

    def test_sublock_that_outlasts_its_directory_excludes_the_next_one(self) -> None:
        with self.orders.lock_directory() as directory:
            sublock = directory.lock("1")
            self.pool.submit(sublock.acquire).result()
        with self.assertRaises(lockfs.BusyError), self.orders.lock_directory(timeout=0):
            pass
        sublock.release()

    def test_inherit_is_refused(self) -> None:
        with self.assertRaisesRegex(TypeError, SUBLOCK_ADVICE):
            self.orders.lock_directory(inherit=True)

    def test_context_can_be_pickled(self) -> None:
        copy = contextvars.Context()
        with self.orders.lock_directory():
            for variable, value in contextvars.copy_context().items():
                copy.run(variable.set, pickle.loads(pickle.dumps(value)))
            self.assertFalse(self.gets_order_in(copy))


class Fake(Contract, unittest.TestCase):
    def setUp(self) -> None:
        self.orders = lockfs.FakeLocks()
        super().setUp()


class Mounted(Contract, unittest.TestCase):
    def setUp(self) -> None:
        top = tempfile.mkdtemp(dir=os.environ["M"])
        self.tenants = lockfs.Locks(top)
        self.directory = f"{top}/acme"
        self.orders = lockfs.Locks(self.directory)
        super().setUp()

    def test_directory_that_is_locked_as_a_key_admits_nobody(self) -> None:
        with self.tenants.lock("acme"):
            self.assertFalse(is_free(self.orders, "1"))
            self.assertFalse(self.gets_order_in(contextvars.copy_context()))
            with self.assertRaisesRegex(lockfs.DeadlockError, SUBLOCK_ADVICE):
                self.orders.lock("1").acquire()

    def test_subdirectory_admits_nobody_without_a_block_of_its_own(self) -> None:
        with self.tenants.lock_directory():
            for request in (self.tenants.lock("acme"), self.orders.lock_directory()):
                request.acquire()
                self.assertFalse(is_free(self.orders, "1"))
                request.release()

    def test_nested_directories_admit_their_thread_and_their_sublocks(self) -> None:
        with self.tenants.lock_directory(), self.orders.lock_directory(timeout=0) as directory:
            self.assertTrue(is_free(self.orders, "1"))
            self.assertTrue(self.pool.submit(is_free, directory, "1").result())

    def test_sublocks_reach_a_subdirectory(self) -> None:
        with self.tenants.lock_directory() as directory:
            self.assertFalse(self.pool.submit(is_free, self.orders, "1").result())
            self.assertTrue(self.pool.submit(is_free, directory.within(self.orders), "1").result())

    def test_key_keeps_everybody_from_the_directory(self) -> None:
        with self.orders.lock("1"):
            self.assertFalse(self.pool.submit(is_free, self.tenants, "acme").result())
            self.assertFalse(is_free(self.tenants, "acme"))

    def test_overlapping_threads_do_not_starve_the_directory(self) -> None:
        relief = threading.Condition()
        stop = threading.Event()

        def hold_until_relieved(key: int) -> None:
            while not stop.is_set():
                with self.orders.lock(key), relief:
                    relief.notify()
                    relief.wait(0.5)

        with ThreadPoolExecutor(2) as server:
            results = server.map(hold_until_relieved, (0, 1))
            try:
                command = [os.environ["BIN"], "run", "-w", "100", self.directory, "true"]
                subprocess.run(command, check=True)
            finally:
                stop.set()
            list(results)


if __name__ == "__main__":
    unittest.main()
