"""Scenarios that need a process of their own: member_processes.py SCENARIO DIR [ARGUMENT].

Each prints "ok" if it passes. python_registration_test.go runs them, and has the time limit.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
import threading
import unittest
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import lockfs
from test_locks import eventually, is_free, list_descriptors

LONG_TTL = 600  # seconds; it never runs out, however slow the machine is

check = unittest.TestCase()


def await_members(states: Iterator[dict[str, lockfs.Leader] | None], *keys: str) -> None:
    next(members for members in states if members is not None and set(members) == set(keys))


def fork_child(directory: str) -> None:
    """A child does not remove its parent's member, and can continue its parent's iterator."""
    locks = lockfs.Locks(directory)
    states = locks.observe_all()
    with locks.register("parent", b"up", ttl=LONG_TTL, check=lambda: True) as registration:
        token = next(filter(None, states))["parent"].token
        if os.fork() == 0:
            check.assertEqual(list_descriptors(directory), [])
            check.assertRegex(str(registration.error), "closed")
            registration.close()
            locks.register("child", b"up", ttl=LONG_TTL)
            check.assertEqual(set(next(states)), {"parent", "child"})
            os._exit(0)
        _, status = os.wait()
        check.assertEqual(status, 0)
        await_members(locks.observe_all(), "parent")
        check.assertEqual(next(locks.observe_all())["parent"].token, token)
    print("ok")


def outlive_parent(directory: str) -> None:
    """The parent exits without a close, and with a check that hangs. Its members leave."""
    locks = lockfs.Locks(directory)
    locks.register("parent", b"up", ttl=None)
    locks.register("hanging", b"up", check=threading.Event().wait)
    await_members(locks.observe_all(), "parent")
    if os.fork() == 0:
        await_members(locks.observe_all())
        print("ok", flush=True)
        os._exit(0)


def frozen_daemon(directory: str, pid: str) -> None:
    """A follower says that it cannot tell, and closing returns without blocking an event loop."""
    locks = lockfs.Locks(directory)
    states = locks.observe_all()
    first = locks.register("a", b"up", ttl=LONG_TTL)
    second = locks.register("b", b"up", ttl=LONG_TTL)
    await_members(states, "a", "b")

    async def close_second() -> None:
        closing = asyncio.create_task(second.aclose())
        await asyncio.sleep(0)
        check.assertFalse(closing.done())
        await closing

    os.kill(int(pid), signal.SIGSTOP)
    try:
        check.assertIsNone(next(states))
        first.close()
        asyncio.run(close_second())
    finally:
        os.kill(int(pid), signal.SIGCONT)
    await_members(states)
    print("ok")


def restart(directory: str, signals: str) -> None:
    """The test stops the daemon once `stop` exists in `signals`, and starts it after `start`."""
    locks = lockfs.Locks(directory)
    states = locks.observe_all()
    with locks.register("a", b"up", ttl=LONG_TTL) as registration:
        with suppress(lockfs.LostError), locks.lock("holder") as lock:
            lock.set_value(b"up")
            await_members(states, "a", "holder")
            Path(signals, "stop").touch()
            lock.lost.wait()
        check.assertIn(None, states)
        eventually(lambda: registration.error is not None)
        Path(signals, "start").touch()

        # The holder's lock has ended, so only the map that has outlasted the stream can have it.
        check.assertEqual(set(next(states)), {"a", "holder"})
        eventually(lambda: registration.error is None)
        check.assertFalse(is_free(locks, "a"))
        await_members(states, "a")
    await_members(states)
    print("ok")


if __name__ == "__main__":
    logging.getLogger("lockfs").disabled = True
    warnings.simplefilter("ignore", DeprecationWarning)  # about a fork in a process with threads
    globals()[sys.argv[1]](*sys.argv[2:])
