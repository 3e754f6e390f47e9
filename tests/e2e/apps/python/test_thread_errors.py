"""Tests that an error on one of the package's threads reaches the caller, and harms nobody else."""

from __future__ import annotations

import os
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from unittest import mock

import lockfs
from fixtures import OnFakes, OnMount
from test_locks import eventually, is_free


class Injected(BaseException):
    """Like the error of pytest.fail, it passes through `except Exception`."""


class BreakableStop(threading.Event):
    is_broken = False

    def is_set(self) -> bool:
        if self.is_broken:
            raise BrokenPipeError
        return False


class Contract:
    def failing(self, method: str) -> AbstractContextManager[object]:
        return mock.patch(f"{self.file_class}.{method}", side_effect=Injected)

    def expect_loss(self) -> AbstractContextManager[object]:
        return self.assertRaisesRegex(lockfs.LostError, "a thread of lockfs has failed.*Injected")

    def test_request_fails(self) -> None:
        with self.failing("read_grant"):
            self.assertRaises(Injected, self.locks.lock("a").acquire)
        eventually(lambda: is_free(self.locks, "a"))

    def test_query_fails(self) -> None:
        with mock.patch.object(self.locks._directory, "read_value", side_effect=Injected):
            self.assertRaises(Injected, self.locks.read_value, "a")

    def test_operation_fails_and_the_lock_lasts_until_its_block_ends(self) -> None:
        for method, use in {
            "commit": lambda lock: lock.set_value(b""),
            "restart_ttl": lambda lock: lock.renew(),
            "start_conversion": lambda lock: lock.convert("pr"),
            "is_wanted": lambda lock: lock.wanted.wait() and lock.renew(),
        }.items():
            with self.expect_loss() as caught, self.locks.lock("a", ttl=3600) as lock:
                with self.failing(method), self.expect_loss():
                    use(lock)
                was_held = self.locks.locked("a")
            self.assertIsInstance(caught.exception.__cause__, Injected)
            self.assertTrue(was_held)

    def test_broken_stop_ends_a_wait_but_not_a_lock(self) -> None:
        stop = BreakableStop()
        with ThreadPoolExecutor(1) as pool, self.locks.lock("a", stop=stop) as lock:
            waiter = pool.submit(self.locks.lock("a", stop=stop).acquire)
            lock.wanted.wait()
            stop.is_broken = True
            self.assertRaises(BrokenPipeError, waiter.result)

    def test_broken_stop_ends_a_leader(self) -> None:
        stop = BreakableStop()

        def work(lock: lockfs.Lock) -> None:
            stop.is_broken = True
            lock.lost.wait()

        with self.assertRaisesRegex(lockfs.LostError, "BrokenPipeError"):
            self.locks.lead("a", work, stop=stop)


class Fake(OnFakes, Contract, unittest.TestCase):
    file_class = "lockfs._fake_file.FakeFile"

    def test_timer_fails(self) -> None:
        with self.failing("lose"), self.expect_loss(), self.locks.lock("a", ttl=3600) as lock:
            lock.renew(0.001)
            lock.lost.wait()


class Mounted(OnMount, Contract, unittest.TestCase):
    file_class = "lockfs._file.MountedFile"

    def expect_to_hear_of_a_revocation(self) -> None:
        with self.assertRaisesRegex(lockfs.LostError, self.revocation):
            with self.locks.lock("b") as lock:
                self.revoke("b")
                lock.lost.wait()

    def test_holder_that_cannot_be_watched_is_told(self) -> None:
        for function in ("read_descriptor", "Lease.note_report", "Lease.tick"):
            with self.expect_loss(), self.locks.lock("a") as lock:
                with mock.patch(f"lockfs._channel.{function}", side_effect=Injected):
                    lock.lost.wait()
        self.expect_to_hear_of_a_revocation()

    def test_holder_whose_requests_cannot_be_written_is_told(self) -> None:
        with self.expect_loss(), self.locks.lock("a") as lock:
            with mock.patch("lockfs._channel.write_descriptor", side_effect=Injected):
                self.assertRaises(lockfs.LostError, lock.set_value, b"x")
        self.expect_to_hear_of_a_revocation()

    def test_waiter_that_cannot_be_woken_is_told(self) -> None:
        holder = os.open(f"{self.top}/keys/a@ex,create", os.O_RDONLY)
        with ThreadPoolExecutor(1) as pool:
            waiter = pool.submit(self.locks.lock("a").acquire)
            eventually(lambda: self.locks.status("a").waiters == 1)
            with self.failing("note_answer"):
                os.close(holder)
                self.assertRaises(Injected, waiter.result)
        self.expect_to_hear_of_a_revocation()

    def test_failed_release_frees_the_lock(self) -> None:
        with self.failing("release"), self.expect_loss(), self.locks.lock("a"):
            pass
        eventually(lambda: is_free(self.locks, "a"))

    def test_mock_of_the_clock_leaves_a_holder_watched(self) -> None:
        with self.assertRaisesRegex(lockfs.LostError, self.revocation):
            with self.locks.lock("a") as lock, mock.patch("time.monotonic", side_effect=Injected):
                lease = lock._claim._files[f"{self.top}/keys/a"]._channel.lease
                ticks = set()
                eventually(lambda: ticks.add(lease._tick_due_at) or len(ticks) > 3)
                self.revoke("a")
                lock.lost.wait()


if __name__ == "__main__":
    unittest.main()
