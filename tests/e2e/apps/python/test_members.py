"""Tests of watch_all and observe_all, on the stand-in and on the mount in $M."""

import os
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from unittest import mock

import lockfs
from fixtures import OnFakes, OnMount
from lockfs import _listing
from test_locks import eventually


class Following:
    def write(self, key: str, value: bytes) -> None:
        with self.locks.lock(key) as lock:
            lock.set_value(value)

    def test_values_are_listed_by_key(self) -> None:
        states = self.locks.watch_all()
        expected = {}
        self.assertEqual(next(states), expected)
        for key in ("plain", ".lock", "a b/ü%41+"):
            expected[key] = b"x=\\012 \xff\r\nvalue name=forged data=1\n"
            self.write(key, expected[key])
            state = next(states)
            self.assertEqual(state, expected)
            state.clear()  # It is the caller's own.
            self.write(key, expected[key])  # no change

        self.write("k" * 300, b"long")
        expected[lockfs.key_name("k" * 300)] = b"long"
        self.assertEqual(next(states), expected)
        self.write("plain", b"")
        del expected["plain"]
        self.assertEqual(next(states), expected)

    async def test_members_are_the_holders_that_have_set_their_value(self) -> None:
        states = self.locks.aobserve_all()
        for mode in ("ex", "pw"):
            self.assertEqual(await states.__anext__(), {})
            with self.locks.lock("web:1", mode=mode) as lock:
                self.assertEqual(next(self.locks.observe_all()), {})
                lock.set_value(b"address")
                host = self.locks.status("web:1").holders[0].host
                member = lockfs.Leader(b"address", host, os.getpid(), lock.token)
                self.assertEqual(await states.__anext__(), {"web:1": member})
        await states.aclose()

    def test_revoked_member_leaves(self) -> None:
        with self.assertRaises(lockfs.LostError), self.locks.lock("a") as lock:
            lock.set_value(b"address")
            states = self.locks.observe_all()
            self.assertEqual(list(next(states)), ["a"])
            self.revoke("a")
            self.assertEqual(next(states), {})

    def test_stop_ends_a_wait(self) -> None:
        stop = threading.Event()
        states = self.locks.watch_all(stop=stop)
        next(states)
        threading.Timer(0.05, stop.set).start()
        self.assertEqual(list(states), [])

    def test_state_that_has_returned_is_not_repeated(self) -> None:
        self.write("a", b"1")
        stop = threading.Event()
        slow = self.locks.watch_all(stop=stop)
        fast = self.locks.watch_all()
        self.assertEqual((next(slow), next(fast)), ({"a": b"1"}, {"a": b"1"}))
        for value in (b"2", b"1"):
            self.write("a", value)
            self.assertEqual(next(fast), {"a": value})
        threading.Timer(0.3, stop.set).start()
        self.assertEqual(list(slow), [])

    def test_swap_of_two_values_is_a_change(self) -> None:
        states = self.locks.watch_all()
        for values in ({"a": b"1", "b": b"2"}, {"a": b"2", "b": b"1"}):
            for key, value in values.items():
                self.write(key, value)
            self.assertEqual(next(states), values)


class Fake(Following, OnFakes, unittest.IsolatedAsyncioTestCase):
    pass


class Mounted(Following, OnMount, unittest.IsolatedAsyncioTestCase):
    def count_streams(self) -> int:
        count = 0
        for link in Path("/proc/self/fd").iterdir():
            with suppress(FileNotFoundError):
                count += os.readlink(link) == f"{self.top}/keys/.lock@nl,follow=values"
        return count

    def test_iterators_share_a_stream_that_closes_after_them(self) -> None:
        iterators = [self.locks.watch_all() for _ in range(3)]
        for states in iterators:
            next(states)
        with ThreadPoolExecutor(3) as pool:
            results = pool.map(next, iterators)
            eventually(lambda: self.count_streams() == 1)
            self.write("a", b"1")
            self.assertEqual(list(results), [{"a": b"1"}] * 3)
        for states in iterators:
            self.assertEqual(self.count_streams(), 1)
            states.close()
        eventually(lambda: self.count_streams() == 0)

    def test_change_decodes_only_its_own_file(self) -> None:
        expected = {f"key{number}": b"\0" * 2000 for number in range(20)}  # several reads
        for key, value in expected.items():
            self.write(key, value)
        states = self.locks.watch_all()
        self.assertEqual(next(states), expected)
        with mock.patch.object(_listing, "parse_fields", wraps=_listing.parse_fields) as parse:
            self.write("key7", b"new")
            self.assertEqual(next(states), {**expected, "key7": b"new"})
        lines = [call.args[0] for call in parse.call_args_list if "name=key" in call.args[0]]
        self.assertEqual(lines, ["name=key7 data=new"])

    def test_key_hides_a_file_with_its_spelling(self) -> None:
        states = lockfs.Locks(self.top, lazy=True).watch_all()
        Path(self.top, "a%3Ab").write_bytes(b"key")
        Path(self.top, "a:b").write_bytes(b"file")
        self.assertEqual(next(states), {"a:b": b"key"})
        Path(self.top, "a%3Ab").unlink()
        self.assertEqual(next(states), {"a:b": b"file"})

    def test_follows_a_symbolic_link_that_changes(self) -> None:
        self.write("a", b"1")
        link = Path(self.make_local_directory(), "link")
        link.symlink_to(f"{self.top}/keys")
        states = lockfs.Locks(link, lazy=True).watch_all()
        self.assertEqual(next(states), {"a": b"1"})
        link.with_name("new").symlink_to(f"{self.top}/leaders")
        link.with_name("new").rename(link)
        self.assertEqual(next(states), {})

    def make_local_directory(self) -> str:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        return directory.name


if __name__ == "__main__":
    unittest.main()
