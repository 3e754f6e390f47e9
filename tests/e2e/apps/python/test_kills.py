"""Which exceptions count as a kill, and so mark a value even with invalidate_on_error=False.

Signals and event loops are the same with a mount, so these tests use FakeLocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import signal
import sys
import unittest
from collections.abc import Awaitable, Callable, Iterator
from types import FrameType

import lockfs


def exit_with_error(number: int, frame: FrameType | None) -> None:
    sys.exit(1)


def uninstall_and_exit(*arguments: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(1)


def delete_arguments_and_exit(code: int, number: int, frame: FrameType | None) -> None:
    del number, frame
    sys.exit(code)


class ExitingObject:
    def __call__(self, number: int, frame: FrameType | None) -> None:
        sys.exit("terminated")


async def sleep_forever() -> None:
    await asyncio.Event().wait()


async def spin_forever() -> None:
    while True:  # noqa: ASYNC110
        await asyncio.sleep(0)


class Kills(unittest.TestCase):
    def setUp(self) -> None:
        self.locks = lockfs.FakeLocks(keep_values=True)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, exit_with_error)

    def lock(self) -> lockfs.LockRequest:
        return self.locks.lock("a", invalidate_on_error=False)

    @contextlib.contextmanager
    def expect(self, error: type[BaseException], *, valid: bool) -> Iterator[None]:
        with self.lock() as lock:
            lock.set_value(b"whole")
        with self.assertRaises(error):
            yield
        with self.locks.lock("a", timeout=60) as lock:
            self.assertEqual(lock.valid, valid)

    async def hold_through(self, number: int, work: Callable[[], Awaitable[None]]) -> None:
        """Get a signal while the event loop runs, and this task does not."""
        async with self.lock():
            asyncio.get_running_loop().call_soon(signal.raise_signal, number)
            await work()

    async def time_out(self) -> None:
        async def hold() -> None:
            async with self.lock():
                is_held.set()
                await sleep_forever()

        is_held = asyncio.Event()
        task = asyncio.create_task(hold())
        await is_held.wait()
        await asyncio.wait_for(task, 0.001)

    def test_exit_code_is_no_kill(self) -> None:
        async def work() -> None:
            async with self.lock():
                sys.exit(1)

        with self.expect(SystemExit, valid=True), self.lock():
            sys.exit(1)
        with self.expect(SystemExit, valid=True):
            asyncio.run(work())

    def test_exit_from_a_signal_handler_is_a_kill(self) -> None:
        for handler in (
            exit_with_error,
            uninstall_and_exit,
            functools.partial(delete_arguments_and_exit, 1),
            ExitingObject(),
        ):
            signal.signal(signal.SIGTERM, handler)
            with self.subTest(handler), self.expect(SystemExit, valid=False), self.lock():
                signal.raise_signal(signal.SIGTERM)

    def test_successful_exit_from_a_signal_handler_is_no_kill(self) -> None:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        with self.expect(SystemExit, valid=True), self.lock():
            signal.raise_signal(signal.SIGTERM)

    def test_signal_handler_does_not_kill_its_own_block(self) -> None:
        def save_and_exit(number: int, frame: FrameType | None) -> None:
            with self.lock():
                sys.exit(1)

        signal.signal(signal.SIGTERM, save_and_exit)
        with self.expect(SystemExit, valid=True):
            signal.raise_signal(signal.SIGTERM)

    def test_signal_kills_every_task(self) -> None:
        async def run_in_background(holder: Awaitable[None]) -> None:
            task = asyncio.ensure_future(holder)
            await asyncio.wait([task])  # This does not pass a cancellation on.

        for number, error in ((signal.SIGINT, KeyboardInterrupt), (signal.SIGTERM, SystemExit)):
            for work in (sleep_forever, spin_forever):
                with self.subTest((number, work, "main")), self.expect(error, valid=False):
                    asyncio.run(self.hold_through(number, work))
                with self.subTest((number, work, "other")), self.expect(error, valid=False):
                    asyncio.run(run_in_background(self.hold_through(number, work)))

    def test_timeout_is_no_kill(self) -> None:
        with self.expect(asyncio.TimeoutError, valid=True):
            asyncio.run(self.time_out())

    def test_timeout_in_a_cleanup_after_ctrl_c_is_no_kill(self) -> None:
        async def clean_up_in_main_task() -> None:
            asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)
            try:
                await sleep_forever()
            finally:
                with contextlib.suppress(asyncio.TimeoutError):
                    await self.time_out()

        with self.expect(KeyboardInterrupt, valid=True):
            asyncio.run(clean_up_in_main_task())
        with self.expect(asyncio.TimeoutError, valid=True):
            try:
                signal.raise_signal(signal.SIGINT)
            except KeyboardInterrupt:
                asyncio.run(self.time_out())

    def test_repeated_cancellation_releases_the_lock(self) -> None:
        async def cancel_until_done() -> None:
            async with self.lock():
                cancel(asyncio.current_task())
                await sleep_forever()

        def cancel(task: asyncio.Task[None]) -> None:
            if task.cancel():
                task.get_loop().call_soon(cancel, task)

        with self.expect(asyncio.CancelledError, valid=True):
            asyncio.run(cancel_until_done())


if __name__ == "__main__":
    unittest.main()
