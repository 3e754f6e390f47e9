"""Tests of register and aregister, on the stand-in and on the mount in $M.

They wait without limits of their own, because the Go test has one.
"""

import asyncio
import itertools
import logging
import os
import threading
import unittest
from pathlib import Path

import lockfs
from fixtures import OnFakes, OnMount
from test_locks import eventually, is_free

LONG_TTL = 600  # seconds; it never runs out, however slow the machine is


class Registering:
    def setUp(self) -> None:
        super().setUp()
        self.warnings: list[str] = []
        handler = logging.Handler()
        handler.emit = lambda record: self.warnings.append(record.getMessage())
        logging.getLogger("lockfs").addHandler(handler)
        self.addCleanup(logging.getLogger("lockfs").removeHandler, handler)

    def await_members(self, *keys: str) -> dict[str, lockfs.Leader]:
        states = (members for members in self.locks.observe_all() if members is not None)
        return next(members for members in states if set(members) == set(keys))

    async def await_members_async(self, *keys: str) -> None:
        await asyncio.to_thread(self.await_members, *keys)

    def test_member_is_listed_until_it_is_closed(self) -> None:
        value = b"x data=\\012 \xff\n".ljust(64 * 1024, b"!")
        for ttl in (LONG_TTL, None):
            with self.locks.register("web:1", value, ttl=ttl) as registration:
                member = self.await_members("web:1")["web:1"]
                self.assertEqual((member.value, member.pid), (value, os.getpid()))
                self.assertGreater(member.token, 0)
                eventually(lambda: registration.error is None)  # noqa: B023
            self.assertRegex(str(registration.error), "closed")
            registration.close()
            self.await_members()
            self.assertEqual(self.locks.read_value("web:1"), b"")
        self.assertEqual(self.warnings, [])

    def test_member_excludes_locks_on_its_own_key_only(self) -> None:
        with self.locks.register("a", b"up", ttl=LONG_TTL):
            self.await_members("a")
            self.assertFalse(is_free(self.locks, "a", shared=True))
            with self.locks.lock_directory():
                self.await_members("a")
        with self.locks.lock("a") as lock:
            self.assertEqual(lock.value, b"")

    def test_member_waits_for_its_name(self) -> None:
        with self.locks.register("a", b"first", ttl=LONG_TTL):
            self.await_members("a")
            second = self.locks.register("a", b"second", ttl=LONG_TTL)
            eventually(lambda: isinstance(second.error, lockfs.BusyError))
            first_error = second.error
            eventually(lambda: second.error is not first_error)  # It has tried again.
        with second:
            self.assertIn(b"second", self.locks.watch("a"))
        self.assertEqual(len(self.warnings), 1)
        self.assertRegex(self.warnings[0], "a: the name is taken")

    def test_stored_value_is_not_erased(self) -> None:
        with self.locks.lock("a") as lock:
            lock.set_value(b"setting")
        with self.locks.register("a", b"up") as registration:
            eventually(lambda: isinstance(registration.error, FileExistsError))
        self.assertEqual(self.locks.read_value("a"), b"setting")

    def test_revoked_member_returns(self) -> None:
        with self.locks.register("a", b"up", ttl=LONG_TTL):
            token = self.await_members("a")["a"].token
            self.revoke("a")
            eventually(lambda: self.await_members("a")["a"].token > token)

    def test_member_is_listed_only_while_its_check_passes(self) -> None:
        is_released = threading.Event()
        self.addCleanup(is_released.set)
        failures = {
            "returned False": lambda: False,
            "raised ZeroDivisionError": lambda: 1 / 0,
            "has not returned": is_released.wait,
        }
        checks = [failures["returned False"]]
        with self.locks.register("a", b"up", ttl=1, check=lambda: checks[-1]()) as registration:
            for reason, failure in failures.items():
                checks.append(failure)
                eventually(lambda: reason in str(registration.error))  # noqa: B023
                self.await_members()
                self.assertTrue(any(reason in warning for warning in self.warnings))
                if failure == is_released.wait:
                    is_released.set()
                checks.append(lambda: True)
                self.await_members("a")

    def test_failing_check_is_logged_once_whatever_it_says(self) -> None:
        numbers = itertools.count()
        calls = []

        def check() -> bool:
            calls.append(self.locks.locked("other"))  # A check may use the package.
            raise ConnectionError(f"attempt {next(numbers)}")

        with self.locks.register("a", b"up", ttl=LONG_TTL, check=check) as registration:
            eventually(lambda: len(calls) > 2 and self.warnings)
            self.assertIsInstance(registration.error, lockfs.UnhealthyError)
            self.assertIsInstance(registration.error.__cause__, ConnectionError)
        self.assertEqual(len(self.warnings), 1)
        self.assertRegex(self.warnings[0], r"raised ConnectionError \(attempt \d+\)")

    def test_check_that_hangs_lists_nothing_and_does_not_delay_close(self) -> None:
        is_called = threading.Event()
        is_released = threading.Event()
        self.addCleanup(is_released.set)
        with self.locks.register("a", b"up", check=lambda: is_called.set() or is_released.wait()):
            is_called.wait()
            self.assertEqual(self.await_members(), {})

    async def test_async_check_runs_on_the_loop_and_is_canceled_if_it_hangs(self) -> None:
        loops = set()
        is_healthy = asyncio.Event()
        is_canceled = asyncio.Event()

        async def check() -> bool:
            loops.add(asyncio.get_running_loop())
            try:
                return await is_healthy.wait()
            except asyncio.CancelledError:
                is_canceled.set()
                raise

        tasks = asyncio.all_tasks()
        async with self.locks.aregister("a", b"up", ttl=1, check=lambda: check()):
            for _ in range(2):
                is_healthy.set()
                await self.await_members_async("a")
                is_healthy.clear()
                is_canceled.clear()
                await is_canceled.wait()
                await self.await_members_async()
        self.assertEqual(loops, {asyncio.get_running_loop()})
        for task in asyncio.all_tasks() - tasks:
            await asyncio.wait([task])

    def test_mistakes_are_loud(self) -> None:
        async def is_healthy() -> bool:
            return True

        for error, pattern, value, options in (
            (TypeError, "must be bytes", "text", {}),
            (ValueError, "must not be empty", b"", {}),
            (ValueError, "64 KiB", bytes(64 * 1024 + 1), {}),
            (ValueError, "ttl must be", b"up", {"ttl": 0}),
            (TypeError, "aregister", b"up", {"check": is_healthy}),
            (TypeError, "check must be", b"up", {"check": True}),
            (TypeError, "check must be", b"up", {"check": is_healthy()}),
        ):
            with self.assertRaisesRegex(error, pattern):
                self.locks.register("a", value, **options)
        self.assertRaises(RuntimeError, self.locks.aregister, "a", b"up")

        with self.locks.register("a", b"up", check=lambda: is_healthy()):
            eventually(lambda: any("aregister" in warning for warning in self.warnings))
            self.await_members()


class Fake(Registering, OnFakes, unittest.IsolatedAsyncioTestCase):
    pass


class Mounted(Registering, OnMount, unittest.IsolatedAsyncioTestCase):
    def test_member_waits_for_its_directory(self) -> None:
        Path(self.top, "file").touch()
        self.locks = lockfs.Locks(f"{self.top}/file/web", lazy=True)
        with self.locks.register("a", b"up", ttl=LONG_TTL) as registration:
            eventually(lambda: isinstance(registration.error, NotADirectoryError))
            Path(self.top, "file").unlink()
            eventually(lambda: registration.error is None)
            self.await_members("a")


if __name__ == "__main__":
    unittest.main()
