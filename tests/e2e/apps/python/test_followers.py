"""Tests of the threads and streams behind watch and observe, with the mount point in $M."""

import os
import queue
import tempfile
import threading
import unittest
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest import mock

import lockfs
from lockfs import _following
from lockfs._stream import EventStream

PATIENCE = 60  # seconds after which a watch counts as hung


class Followers(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp(dir=os.environ["M"]))
        self.locks = lockfs.Locks(self.directory, keep_values=True)
        self.stop = threading.Event()
        timer = threading.Timer(PATIENCE, self.stop.set)
        timer.start()
        self.addCleanup(timer.cancel)

    def count_streams(self) -> int:
        count = 0
        for link in Path("/proc/self/fd").iterdir():
            with suppress(FileNotFoundError):
                count += os.readlink(link) == f"{self.directory}/.lock@events"
        return count

    def test_missing_keys_share_a_stream_and_wake_only_for_their_own_events(self) -> None:
        woken: queue.SimpleQueue[str] = queue.SimpleQueue()
        streams = {}
        for name in ("first", "bystander", "moved", "created"):
            streams[name] = EventStream(f"{self.directory}/{name}", partial(woken.put, name))
            streams[name].renew()
            self.addCleanup(streams[name].close)
        streams["first"].close()  # The others keep the stream that it has opened.
        self.assertEqual(self.count_streams(), 1)

        (self.directory / "other").write_text("x")
        (self.directory / "other").rename(self.directory / "moved")
        self.assertEqual(woken.get(timeout=PATIENCE), "moved")
        (self.directory / "created").write_text("x")
        self.assertEqual(woken.get(timeout=PATIENCE), "created")

        for stream in streams.values():
            stream.close()
        self.assertEqual(self.count_streams(), 0)

    def test_watch_ignores_a_mocked_clock(self) -> None:
        with mock.patch("time.monotonic", side_effect=[]) as clock:
            values = self.locks.watch("a", stop=self.stop)
            self.assertEqual(next(values), b"")
            (self.directory / "a").write_text("x")
            self.assertEqual(next(values), b"x")
        clock.assert_not_called()

    def test_error_on_a_thread_reaches_the_caller(self) -> None:
        for owner, name in (
            (_following, "_monotonic"),
            (_following._Dispatcher, "add"),
            (_following._Follower, "_publish"),
            (_following._Follower, "_read_outcome"),
        ):
            with self.subTest(name):
                with mock.patch.object(owner, name, side_effect=ZeroDivisionError):
                    values = self.locks.watch(name, stop=self.stop)
                    self.assertRaises(ZeroDivisionError, next, values)
                self.assertEqual(next(self.locks.watch(f"after{name}", stop=self.stop)), b"")

    def test_error_of_a_shared_stream_reaches_each_follower(self) -> None:
        woken = threading.Semaphore(0)
        streams = [EventStream(f"{self.directory}/{name}", woken.release) for name in "ab"]
        for stream in streams:
            stream.renew()
        with mock.patch("lockfs._directory_stream._name_in", side_effect=ZeroDivisionError):
            (self.directory / "other").write_text("x")
            for stream in streams:
                self.assertTrue(woken.acquire(timeout=PATIENCE))
                self.assertRaises(ZeroDivisionError, stream.renew)
                stream.close()
        self.assertEqual(self.count_streams(), 0)


if __name__ == "__main__":
    unittest.main()
