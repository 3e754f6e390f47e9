"""Tests of the channel that a process's locks share, with the mount point in $M."""

from __future__ import annotations

import errno
import itertools
import os
import unittest
from collections.abc import Callable
from contextlib import ExitStack
from unittest import mock

import lockfs
from fixtures import OnMount
from lockfs._lease import Lease
from test_locks import await_no_descriptors, eventually, is_free, list_descriptors


class Mounted(OnMount, unittest.TestCase):
    def tearDown(self) -> None:
        await_no_descriptors(self.top)

    def test_directories_share_a_channel_that_closes_when_it_is_idle(self) -> None:
        for _ in range(2):
            with self.locks.lock("a"), self.leaders.lock_directory():
                self.assertEqual(len(list_descriptors(self.top)), 2)
            eventually(lambda: not list_descriptors(self.top))

    def test_failed_write_marks_the_value_unless_another_succeeds(self) -> None:
        validity = []
        for size, is_repeated in itertools.product((2**18 + 1, 2**21), (False, True)):
            with self.locks.lock("a", invalidate_on_error=False) as lock:
                lock.set_value(b"begun")
                with self.assertRaises(OSError):
                    lock.set_value(b"x" * size)
                if is_repeated:
                    lock.set_value(b"finished")
            with self.locks.lock("a") as lock:
                validity.append(lock.valid)
        self.assertEqual(validity, [False, True, False, True])

    def test_lock_outlasts_the_attachment_of_its_directory(self) -> None:
        tenants = [lockfs.Locks(f"{self.top}/{number}") for number in range(5)]
        with mock.patch("lockfs._attachments._MAX_ATTACHMENTS", 2), ExitStack() as stack:
            held = [stack.enter_context(tenant.lock("a")) for tenant in tenants]
            for tenant, lock in zip(tenants, held):
                self.assertFalse(is_free(tenant, "a"))
                lock.set_value(b"still held")
            self.assertEqual(len(lockfs._attachments.attachments.get()._attached), 2)

    def test_request_follows_the_name_of_its_directory(self) -> None:
        with self.leaders.lock("other"):  # This keeps the channel open.
            self.assertTrue(is_free(self.locks, "a"))
            os.rename(f"{self.top}/keys", f"{self.top}/old")
            with self.locks.lock("a"):
                self.assertFalse(is_free(lockfs.Locks(f"{self.top}/keys"), "a"))
                self.assertTrue(is_free(lockfs.Locks(f"{self.top}/old"), "a"))

    def test_writes_may_be_short_or_refused(self) -> None:
        calls = itertools.count()

        def write_reluctantly(fd: int, data: memoryview) -> int:
            if next(calls) % 3 == 0:
                raise OSError(errno.EAGAIN, "")
            return os.write(fd, data[:7])

        value = b"a b\n\\040\xff"
        with mock.patch("lockfs._channel.write_descriptor", write_reluctantly):
            with self.locks.lock("a") as lock:
                lock.set_value(value)
        self.assertEqual(self.locks.read_value("a"), value)

    def test_value_of_any_size_comes_with_the_lock(self) -> None:
        for size in (1, 1024, 1025, 20_000):
            value = (bytes(range(256)) * 100)[-size:]
            with self.locks.lock("a") as lock:
                lock.set_value(value)
            with self.locks.lock("a", mode="nl") as lock:
                lock.convert("pr")
                self.assertEqual(lock.value, value)
            with self.locks.lock("a") as lock:
                self.assertEqual(lock.value, value)

    def test_finalizer_can_release_on_a_thread_of_the_package(self) -> None:
        request = self.locks.lock("a")
        request.acquire()
        scheduler = request._claim._scheduler
        scheduler.submit(request.release, scheduler.wake)
        eventually(lambda: is_free(self.locks, "a"))


class Leases(unittest.TestCase):
    """The session TTL is 10 s."""

    def setUp(self) -> None:
        self.time = 0.0
        clock = mock.patch("lockfs._lease.now", lambda: self.time)
        clock.start()
        self.addCleanup(clock.stop)
        self.lease = Lease()
        self.report(asked_at=0)

    def report(self, asked_at: float) -> None:
        self.lease.note_report("lease left=10000 ttl=10000 draining=0", asked_at)

    def run_until_told(self, get_reason: Callable[[], str | None]) -> float:
        while True:
            delay = self.lease.tick()
            if get_reason():
                return self.time
            self.time += delay

    def test_silence_stops_a_leader_and_then_a_holder(self) -> None:
        self.assertEqual(self.run_until_told(self.lease.reason_to_step_down), 7.75)
        self.assertEqual(self.run_until_told(self.lease.reason_to_stop), 9.75)

    def test_daemon_has_a_second_to_answer_after_a_pause(self) -> None:
        self.lease.tick()
        self.time = 60
        self.assertEqual(self.run_until_told(self.lease.reason_to_stop), 61)

    def test_series_of_long_calls_is_not_blamed_on_the_daemon(self) -> None:
        """Between two such calls, each thread takes only one step."""
        for step in range(20):
            self.lease.tick()
            self.assertIsNone(self.lease.reason_to_stop())
            if step % 3 == 2:
                self.report(asked_at=self.time - 15)
            self.time += 15

    def test_series_of_long_calls_hides_no_frozen_daemon(self) -> None:
        for _ in range(6):
            self.time += 15
            self.lease.tick()
        self.assertRegex(self.lease.reason_to_stop(), "does not answer")


if __name__ == "__main__":
    unittest.main()
