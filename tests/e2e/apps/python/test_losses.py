"""Tests of what a holder is told about the loss of its lock."""

from __future__ import annotations

import asyncio
import os
import re
import unittest
from unittest import mock

import lockfs
from fixtures import OnFakes, OnMount
from test_locks import eventually

EXPIRY = "the lock was lost: its TTL expired$"


def expire(held: lockfs.Lock | lockfs.LockSet) -> None:
    """Make a lock expire. A short TTL in its request could end before the block begins."""
    try:
        held.renew(0.001)
    except lockfs.LostError:
        return


class Contract:
    def test_expiry_is_named(self) -> None:
        for request in (
            self.locks.lock("a", ttl=3600),
            self.locks.lock_all(["a", "b"], ttl=3600),
            self.locks.lock_directory(ttl=3600),
            self.slots.lock(ttl=3600),
        ):
            with self.assertRaisesRegex(lockfs.LostError, EXPIRY), request as held:
                expire(held)
                held.lost.wait()

    def test_revocation_is_named_by_whatever_meets_it_first(self) -> None:
        pattern = f"a: the lock was lost: {self.revocation}$"
        for use in (
            lambda _: None,
            lambda lock: lock.set_value(b"late"),
            lambda lock: lock.renew(),
            lambda lock: lock.convert("pr"),
        ):
            with self.assertRaisesRegex(lockfs.LostError, pattern) as caught:
                with self.locks.lock("a", ttl=3600) as lock:
                    self.revoke("a")
                    use(lock)
            self.assertRegex(str(caught.exception.__cause__ or caught.exception), pattern)

    def test_cause_is_known_to_a_holder_that_reads_its_notices(self) -> None:
        with self.assertRaisesRegex(lockfs.LostError, self.revocation):
            with self.locks.lock("a") as lock:
                wanted = lock.wanted
                self.revoke("a")
                wanted.wait()

    def test_error_of_a_late_job_is_attached(self) -> None:
        with self.assertRaisesRegex(lockfs.LostError, EXPIRY) as caught:
            with self.locks.lock("a", ttl=3600) as lock:
                expire(lock)
                eventually(lambda: not self.locks.locked("a"))
                raise KeyError
        self.assertIsInstance(caught.exception.__cause__, KeyError)

    async def test_error_of_a_canceled_job_is_attached(self) -> None:
        with self.assertRaisesRegex(lockfs.LostError, EXPIRY) as caught:
            async with self.locks.lock("a", ttl=3600) as lock:
                try:
                    expire(lock)
                    await asyncio.Event().wait()
                finally:
                    raise KeyError
        self.assertIsInstance(caught.exception.__cause__, KeyError)


class Fake(OnFakes, Contract, unittest.IsolatedAsyncioTestCase):
    pass


class Mounted(OnMount, Contract, unittest.IsolatedAsyncioTestCase):
    def test_loss_does_not_wait_for_its_cause(self) -> None:
        def read_without_cause(fd: int, size: int) -> bytes:
            """The daemon holds the cause back during a commit."""
            return re.sub(rb"(\nlost \S+) reason=\S+", rb"\1", os.read(fd, size))

        patience = mock.patch("lockfs._claim.CLEANUP_WAIT", 3600)  # The release brings the cause.
        with patience, mock.patch("lockfs._channel.read_descriptor", read_without_cause):
            with self.assertRaisesRegex(lockfs.LostError, EXPIRY):
                with self.locks.lock("a", ttl=3600) as lock:
                    lock.renew(1)
                    was_told = lock.lost.wait(30)
        self.assertTrue(was_told)


if __name__ == "__main__":
    unittest.main()
