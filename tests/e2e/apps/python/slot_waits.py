"""Tests of waits for a slot that only Python needs. The argument is a mount."""

from __future__ import annotations

import asyncio
import os
import sys
import unittest
from unittest import mock

import lockfs
from lockfs import _semaphore, _slot_lookout

MOUNT = sys.argv.pop()
PATIENCE = 60  # seconds


class ThreadErrors(unittest.TestCase):
    def test_error_of_the_lookout_reaches_the_waiter(self) -> None:
        slots = lockfs.Slots(f"{MOUNT}/stalled", 2)
        head = os.open(f"{MOUNT}/stalled/.queue", os.O_RDWR | os.O_CREAT)
        self.addCleanup(os.close, head)
        with mock.patch.object(_slot_lookout, "sleep", side_effect=ZeroDivisionError):
            with self.assertRaises(ZeroDivisionError):
                slots.lock(timeout=PATIENCE).acquire()
        with slots.lock(timeout=PATIENCE):  # A new lookout passes the head.
            pass

    def test_error_of_the_timer_reaches_the_waiter(self) -> None:
        slots = lockfs.Slots(f"{MOUNT}/busy", 1)
        failing = mock.patch.object(_semaphore._Search, "_set_timer", side_effect=ZeroDivisionError)
        with slots.lock(), failing:
            with self.assertRaises(ZeroDivisionError):
                slots.lock(timeout=PATIENCE).acquire()


class StandIn(unittest.IsolatedAsyncioTestCase):
    async def test_workers_of_a_leader_take_turns(self) -> None:
        slots = lockfs.FakeSlots(1)
        is_held = asyncio.Event()

        async def hold() -> None:
            async with slots.lock(detect_deadlocks=True):
                is_held.set()
                # By the second refusal, the other worker has been checked for a deadlock too.
                for _ in range(2):
                    with self.assertRaises(lockfs.DeadlockError):
                        await asyncio.create_task(take_turn())

        async def take_turn() -> None:
            async with slots.lock(detect_deadlocks=True, timeout=PATIENCE):
                pass

        async def lead(_: lockfs.Lock) -> None:
            holder = asyncio.create_task(hold())
            await is_held.wait()
            await asyncio.gather(holder, take_turn())

        await lockfs.FakeLocks().alead("leader", lead)


unittest.main()
