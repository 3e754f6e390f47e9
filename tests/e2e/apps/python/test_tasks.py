"""Tests of who may take the keys below a directory that the process has locked."""

import asyncio
import contextvars
import os
import pickle
import subprocess
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import lockfs


def is_free(locks: lockfs.Locks, key: str) -> bool:
    try:
        with locks.lock(key, timeout=0):
            return True
    except lockfs.BusyError:
        return False


class Tasks(unittest.TestCase):
    def setUp(self) -> None:
        top = tempfile.mkdtemp(dir=os.environ["M"])
        self.tenants = lockfs.Locks(top, keep_values=True)
        self.directory = f"{top}/acme"
        self.orders = lockfs.Locks(self.directory)
        self.pool = ThreadPoolExecutor(1)
        self.addCleanup(self.pool.shutdown)

    def gets_order_in(self, context: contextvars.Context) -> bool:
        return self.pool.submit(context.run, is_free, self.orders, "1").result()

    async def gets_order(self) -> bool:
        return is_free(self.orders, "1")

    def test_directory_admits_its_thread_and_copies_of_its_context(self) -> None:
        with self.tenants.lock("acme"):
            self.assertTrue(is_free(self.orders, "1"))
            self.assertTrue(contextvars.Context().run(is_free, self.orders, "1"))
            self.assertTrue(asyncio.run(self.gets_order()))
            self.assertTrue(self.gets_order_in(contextvars.copy_context()))
            self.assertFalse(self.gets_order_in(contextvars.Context()))

    def test_thread_that_a_pool_lends_to_another_context_is_not_admitted(self) -> None:
        @contextmanager
        def whole_tenant():
            with self.orders.lock_directory():
                yield

        for dependency in (whole_tenant(), self.orders.lock_directory()):
            holder = contextvars.Context()
            self.pool.submit(holder.run, dependency.__enter__).result()
            self.assertFalse(self.gets_order_in(contextvars.Context()))
            self.assertTrue(self.gets_order_in(holder))
            dependency.__exit__(None, None, None)

    def test_thread_that_starts_under_the_lock_is_not_admitted(self) -> None:
        with self.orders.lock_directory():
            self.assertFalse(self.pool.submit(is_free, self.orders, "1").result())
            self.assertTrue(self.gets_order_in(contextvars.copy_context()))

    def test_sublocks_reach_a_subdirectory(self) -> None:
        with self.tenants.lock_directory(inherit=False) as directory:
            self.assertFalse(is_free(self.orders, "1"))
            self.assertTrue(self.pool.submit(is_free, directory.within(self.orders), "1").result())

    def test_pickled_context_carries_no_task(self) -> None:
        copy = contextvars.Context()
        with self.tenants.lock("acme"):
            for variable, value in contextvars.copy_context().items():
                copy.run(variable.set, pickle.loads(pickle.dumps(value)))
            self.assertFalse(self.gets_order_in(copy))

    def test_key_keeps_other_threads_from_the_directory(self) -> None:
        with self.orders.lock("1"):
            self.assertFalse(self.pool.submit(is_free, self.tenants, "acme").result())
            self.assertTrue(is_free(self.tenants, "acme"))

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

    def test_context_leaves_the_task_with_its_block(self) -> None:
        with self.tenants.lock("acme"):
            context = contextvars.copy_context()
        with self.tenants.lock("acme"):
            self.assertFalse(self.gets_order_in(context))

    def test_only_asyncio_tasks_from_inside_the_block_are_admitted(self) -> None:
        async def main() -> None:
            outside = contextvars.copy_context()
            async with self.tenants.lock("acme"):
                self.assertTrue(await asyncio.create_task(self.gets_order()))
                self.assertTrue(await asyncio.to_thread(is_free, self.orders, "1"))
                self.assertFalse(await outside.run(asyncio.create_task, self.gets_order()))

        asyncio.run(main())

    def test_another_task_can_acquire_for_the_caller(self) -> None:
        async def main() -> None:
            request = self.tenants.lock("acme")
            await asyncio.create_task(request.aacquire())
            self.assertTrue(await self.gets_order())
            self.assertTrue(await asyncio.create_task(self.gets_order()))
            await request.arelease()

        asyncio.run(main())


if __name__ == "__main__":
    unittest.main()
