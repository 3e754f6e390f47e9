"""Tests of a leader's work, its value, and how its campaign ends."""

import asyncio
import errno
import threading
import time
import unittest
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from unittest import mock

import lockfs
from fixtures import OnFakes, OnMount


def keep_renewing(lock: lockfs.Lock) -> None:
    for _ in range(600):
        lock.renew()
        time.sleep(0.1)


async def coroutine_work(lock: lockfs.Lock) -> None:
    pass


def generator_work(lock: lockfs.Lock) -> Iterator[None]:
    yield


async def async_generator_work(lock: lockfs.Lock) -> AsyncIterator[None]:
    yield


class Contract:
    def test_work_that_would_run_without_the_lock_is_refused(self) -> None:
        for work in (coroutine_work, generator_work, async_generator_work):
            with self.locks.lock("a"):  # Even a standby finds out.
                self.assertRaisesRegex(TypeError, "alead", self.locks.lead, "a", work)
            with self.assertRaisesRegex(TypeError, "alead"):
                self.locks.lead("a", lambda lock, work=work: work(lock))

    async def test_alead_needs_a_coroutine_that_does_the_work(self) -> None:
        async def forget_await(lock: lockfs.Lock) -> object:
            return coroutine_work(lock)

        for work in (lambda _: None, generator_work, async_generator_work, forget_await):
            with self.assertRaisesRegex(TypeError, "async def"):
                await self.locks.alead("a", work)

    async def test_campaign_outlasts_only_passing_errors(self) -> None:
        directory = self.locks._directory
        errors = [OSError(code, "") for code in (errno.ENFILE, errno.ENOMEM, errno.EACCES)]
        with mock.patch.object(directory, "open", side_effect=errors * 2):
            self.assertRaises(PermissionError, self.locks.lead, "a", self.fail)
            with self.assertRaises(PermissionError):
                await self.locks.alead("a", coroutine_work)

    def test_shortage_in_the_work_is_raised(self) -> None:
        work = mock.Mock(side_effect=OSError(errno.EMFILE, "the work's own"))
        self.assertRaisesRegex(OSError, "own", self.locks.lead, "a", lambda lock: work())

    def test_value_ends_with_its_term(self) -> None:
        def publish(lock: lockfs.Lock) -> None:
            self.assertEqual((lock.value, lock.valid), (b"", False))
            lock.set_value(b"address")

        def fail(lock: lockfs.Lock) -> None:
            publish(lock)
            raise KeyError

        def step_down(lock: lockfs.Lock) -> None:
            publish(lock)
            lock.convert("pr")
            self.assertEqual(lock.value, b"")

        with self.leaders.lock("a", mode="nl"):  # It keeps the file.
            for work in (publish, fail, step_down, publish):
                with suppress(KeyError):
                    self.leaders.lead("a", work)

    def test_term_leaves_a_value_that_it_did_not_write(self) -> None:
        with self.leaders.lock("a") as lock:
            lock.set_value(b"setting")
        self.leaders.lead("a", lambda _: None)
        with self.leaders.lock("a") as lock:
            self.assertEqual((lock.value, lock.valid), (b"setting", True))

    def test_stopped_leader_finishes_its_round(self) -> None:
        stop = threading.Event()

        def work(lock: lockfs.Lock) -> str:
            while not lock.lost.is_set():
                stop.set()
                lock.renew()
            return "done"

        self.assertEqual(self.locks.lead("a", work, ttl=3600, stop=stop), "done")

    def test_stop_ends_a_leader_that_only_renews(self) -> None:
        stop = threading.Event()

        def work(lock: lockfs.Lock) -> None:
            lock.renew()
            stop.set()
            keep_renewing(lock)
            self.fail("the leader has kept renewing after its stop")

        self.assertIsNone(self.locks.lead("a", work, ttl=3600, stop=stop))
        self.assertFalse(self.locks.locked("a"))

    def test_stopped_leader_keeps_its_lock_while_it_cleans_up(self) -> None:
        stop = threading.Event()

        def work(lock: lockfs.Lock) -> str:
            stop.set()
            self.assertRaises(lockfs.LostError, keep_renewing, lock)
            self.assertTrue(lock.lost.is_set())
            self.assertRaises(lockfs.LostError, asyncio.run, lock.arenew())
            lock.set_value(b"checkpoint")
            lock.convert("pr")
            return "done"

        self.assertEqual(self.locks.lead("a", work, ttl=3600, stop=stop), "done")
        with self.locks.lock("a") as successor:
            self.assertEqual((successor.value, successor.valid), (b"checkpoint", True))

    def test_error_of_the_cleanup_is_raised(self) -> None:
        stop = threading.Event()

        def work(lock: lockfs.Lock) -> None:
            stop.set()
            try:
                keep_renewing(lock)
            finally:
                raise KeyError

        self.assertRaises(KeyError, self.locks.lead, "a", work, ttl=3600, stop=stop)

    def test_stop_does_not_affect_an_ordinary_holder(self) -> None:
        stop = threading.Event()
        with self.locks.lock("a", ttl=3600, stop=stop) as lock:
            stop.set()
            lock.renew()

    async def test_cancellation_ends_a_leader_that_only_renews(self) -> None:
        async def work(lock: lockfs.Lock) -> None:
            campaign.cancel()
            while True:
                await asyncio.sleep(0)
                await lock.arenew()

        campaign = asyncio.create_task(self.locks.alead("a", work, ttl=3600))
        with self.assertRaises(asyncio.CancelledError):
            await campaign
        self.assertFalse(await self.locks.alocked("a"))


class Fake(OnFakes, Contract, unittest.IsolatedAsyncioTestCase):
    pass


class Mounted(OnMount, Contract, unittest.IsolatedAsyncioTestCase):
    pass


if __name__ == "__main__":
    unittest.main()
