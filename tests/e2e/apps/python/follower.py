"""A program for followers_test.go: follower.py sync|async DIR."""

from __future__ import annotations

import asyncio
import os
import sys
import threading

import lockfs


def report_value(value: bytes | None) -> None:
    os.write(1, b"value=%s\n" % (b"none" if value is None else value))


def report_leader(leader: lockfs.Leader | None) -> None:
    if leader is None:
        os.write(1, b"leader=none\n")
    elif leader.value:
        os.write(1, b"leader=%s:%d\n" % (leader.value, leader.pid))


def follow(locks: lockfs.Locks) -> None:
    def watch() -> None:
        for value in locks.watch("setting"):
            report_value(value)

    threading.Thread(target=watch).start()
    for leader in locks.observe("leader"):
        report_leader(leader)


async def afollow(locks: lockfs.Locks) -> None:
    async def watch() -> None:
        async for value in locks.awatch("setting"):
            report_value(value)

    async def observe() -> None:
        async for leader in locks.aobserve("leader"):
            report_leader(leader)

    await asyncio.gather(watch(), observe())


if __name__ == "__main__":
    kept = lockfs.Locks(sys.argv[2], keep_values=True, lazy=sys.argv[2].endswith("/lazy/kept"))
    if sys.argv[1] == "sync":
        follow(kept)
    else:
        asyncio.run(afollow(kept))
