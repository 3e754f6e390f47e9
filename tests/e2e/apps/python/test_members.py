"""Tests of watch_all and observe_all, on the stand-in and on the mount in $M."""

import json
import os
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import lockfs
from fixtures import OnFakes, OnMount
from lockfs._listing import ValuesReader
from lockfs._roster import Roster
from test_locks import eventually

ROSTERS = Path(__file__).parents[4] / "fs/client/testdata/rosters.json"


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

    def test_unchanged_text_is_parsed_once(self) -> None:
        self.write("a", b"1")
        read = ValuesReader()
        directory = self.locks._directory
        values = read(directory, directory.prefix + ".lock")
        self.assertEqual(values, {"a": b"1"})
        self.assertIs(read(directory, directory.prefix + ".lock"), values)


class Fake(Following, OnFakes, unittest.IsolatedAsyncioTestCase):
    pass


class Mounted(Following, OnMount, unittest.IsolatedAsyncioTestCase):
    def count_streams(self) -> int:
        count = 0
        for link in Path("/proc/self/fd").iterdir():
            with suppress(FileNotFoundError):
                count += os.readlink(link) == f"{self.top}/keys/.lock@events"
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
        eventually(lambda: self.count_streams() == 0)


class Rosters(unittest.TestCase):
    def test_scenarios_of_all_languages(self) -> None:
        for name, steps in json.loads(ROSTERS.read_text()).items():
            roster = Roster()
            for step in steps:
                if step.get("outage"):
                    roster.note_outage()
                if step.get("risk"):
                    roster.note_risk()
                tokens = step["present"].items()
                present = {key: lockfs.Leader(b"address", "a", 1, token) for key, token in tokens}
                members = roster.update(present, step["at"], session_ttl=10)
                listed = members and {key: member.token for key, member in members.items()}
                self.assertEqual(listed, step["listed"], f"{name}, at {step['at']} s")


if __name__ == "__main__":
    unittest.main()
