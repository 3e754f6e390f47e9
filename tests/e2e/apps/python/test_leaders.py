"""Tests of a leader that renews its TTL, and is asked to stop."""

import asyncio
import threading
import time
import unittest

import lockfs
from fixtures import OnFakes, OnMount


def keep_renewing(lock: lockfs.Lock) -> None:
    for _ in range(600):
        lock.renew()
        time.sleep(0.1)


class Contract:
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
