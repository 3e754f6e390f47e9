"""A program for members_test.go: members.py sync|async COMMAND DIR ARGUMENT…."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Mapping

import lockfs


def report(state: Mapping[str, bytes | lockfs.Leader] | None) -> None:
    if state is None:
        print("none", flush=True)
        return
    words = []
    for key, item in sorted(state.items()):
        value = item.value if isinstance(item, lockfs.Leader) else item
        words.append(f"{key}={value.decode()}")
    print(f"[{' '.join(words)}]", flush=True)


def follow_all(locks: lockfs.Locks, subject: str) -> None:
    for state in locks.watch_all() if subject == "values" else locks.observe_all():
        report(state)


async def afollow_all(locks: lockfs.Locks, subject: str) -> None:
    async for state in locks.awatch_all() if subject == "values" else locks.aobserve_all():
        report(state)


def register(locks: lockfs.Locks, key: str) -> None:
    with locks.register(key, b"up", ttl=60):
        threading.Event().wait()


async def aregister(locks: lockfs.Locks, key: str) -> None:
    async def is_healthy() -> bool:
        return True

    async with locks.aregister(key, b"up", ttl=60, check=is_healthy):
        await asyncio.Event().wait()


if __name__ == "__main__":
    style, command, directory, argument = sys.argv[1:]
    keys = lockfs.Locks(directory, lazy=True)
    print("ready", flush=True)
    try:
        if style == "sync":
            {"follow-all": follow_all, "register": register}[command](keys, argument)
        else:
            asyncio.run({"follow-all": afollow_all, "register": aregister}[command](keys, argument))
    except (lockfs.LockError, OSError) as error:
        sys.exit(f"{type(error).__name__}: {error}")
