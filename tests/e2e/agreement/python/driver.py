"""The driver for the Python package. driver_test.go and facts_test.go describe its protocol."""

from __future__ import annotations

import asyncio
import json
import sys
from dataclasses import dataclass
from typing import Any

import lockfs

Step = dict[str, Any]
Facts = dict[str, str]


class WorkError(Exception):
    """An error of the application."""


OUTCOMES = {
    WorkError: "failed",
    lockfs.BusyError: "busy",
    lockfs.DeadlockError: "deadlock",
    lockfs.LostError: "lost",
    lockfs.LockError: "refused",
}


@dataclass
class Block:
    held: lockfs.Lock | lockfs.LockSet
    locks: dict[str, lockfs.Lock]
    is_lost: bool = False  # The loss has canceled the task.


class Actor:
    def __init__(self, scenario: Scenario) -> None:
        self.scenario = scenario
        self.outcome = "ok"
        self.blocks: list[Block] = []
        self.explicit_lock: Any = None
        self.followers: list[asyncio.Task[None]] = []
        self.steps: asyncio.Queue[Step] = asyncio.Queue()
        self.timer: asyncio.TimerHandle | None = None
        self.task = asyncio.create_task(self.serve())

    def start(self, step: Step) -> None:
        self.outcome = "waits"
        self.steps.put_nowait(step)

    async def serve(self) -> None:
        """Make calls until it is time to end the innermost block."""
        while not self.scenario.is_closed:
            try:
                step = await self.steps.get()
            except asyncio.CancelledError:
                self.note_losses()
                continue
            if step["op"] == "leave":
                return
            if step["op"] == "fail":
                raise WorkError
            self.outcome = await self.outcome_of(step)

    def note_losses(self) -> bool:
        """Report whether a cancellation was caused by a loss."""
        lost = [block for block in self.blocks if block.held.lost.is_set() and not block.is_lost]
        for block in lost:
            block.is_lost = True
        return bool(lost)

    async def outcome_of(self, step: Step) -> str:
        if delay := step.get("cancelAfter"):
            self.timer = asyncio.get_running_loop().call_later(delay / 1e6, self.task.cancel)
        try:
            await self.call(step)
        except asyncio.CancelledError:
            return "lost" if self.note_losses() else "canceled"
        except lockfs.LockTimeoutError as error:
            return f"timeout: {error}"
        except Exception as error:
            return OUTCOMES.get(type(error), repr(error))
        finally:
            self.stop_timer()
        return "ok"

    def stop_timer(self) -> None:
        if self.timer:
            self.timer.cancel()

    async def call(self, step: Step) -> None:
        if step["op"] == "set":
            await self.find_lock(step["name"]).aset_value(step.get("value", "").encode())
        elif step["op"] == "renew":
            await self.find_lock(step["name"]).arenew()
        elif step["op"] == "expire":
            await self.find_lock(step["name"]).arenew(0.001)
        elif step["op"] == "convert":
            await self.convert(step)
        else:
            async with self.request(step) as held:
                if "cancelAfter" not in step:
                    await self.run_block(step, held)

    async def convert(self, step: Step) -> None:
        lock = self.find_lock(step["name"])
        old_mode = lock.mode
        await lock.aconvert(step["mode"], timeout=timeout_of(step))
        if "cancelAfter" in step:
            self.stop_timer()
            await lock.aconvert(old_mode)

    def request(self, step: Step) -> Any:
        options = {
            "timeout": timeout_of(step),
            "ttl": step["ttl"] / 1000 if "ttl" in step else None,
            "detect_deadlocks": "detect" in step,
            "invalidate_on_error": "invalidate" in step,
        }
        locks = self.scenario.locks
        if "through" in step:
            locks = self.scenario.actors[step["through"]].explicit_lock
        if step["op"] == "lock":
            return locks.lock(step["name"], mode=step["mode"], **options)
        if step["op"] == "lockAll":
            return locks.lock_all(step["keys"], mode=step["mode"], **options)
        if step["op"] == "lockDirectory":
            inherit = "explicit" not in step
            return locks.lock_directory(mode=step["mode"], inherit=inherit, **options)
        if step["op"] == "lockSlot":
            return self.scenario.slots.lock(**options)
        raise ValueError(f"unknown step {step}")

    async def run_block(self, step: Step, held: Any) -> None:
        if step["op"] == "lockAll":
            locks = {key: held[key] for key in step["keys"]}
        else:
            names = {"lockDirectory": "directory", "lockSlot": "slot"}
            locks = {step.get("name") or names[step["op"]]: held}
        if "explicit" in step:
            self.explicit_lock = held
        self.blocks.append(Block(held, locks))
        self.outcome = "ok"
        try:
            await self.serve()
        finally:
            self.blocks.pop()

    def find_lock(self, name: str) -> lockfs.Lock:
        return next(block.locks[name] for block in reversed(self.blocks) if name in block.locks)

    def report(self, facts: Facts, number: int) -> None:
        facts[f"actor {number}"] = self.outcome
        for depth, block in enumerate(self.blocks):
            for name, lock in block.locks.items():
                lock_id = f"{number}.{depth}.{name}"
                facts[f"lock {lock_id}"] = "lost" if block.is_lost else describe_lock(lock)
                facts[f"wanted {lock_id}"] = json.dumps(lock.wanted.is_set())
                if isinstance(lock, lockfs.SlotLock):
                    facts[f"number {lock_id}"] = str(lock.slot)


def timeout_of(step: Step) -> float | None:
    if "try" in step:
        return 0
    return step["timeout"] / 1000 if "timeout" in step else None


def describe_lock(lock: lockfs.Lock) -> str:
    valid = json.dumps(lock.valid)
    return f"{lock.mode.upper()} #{lock.token} value={lock.value.decode()} valid={valid}"


def describe_holder(holder: lockfs.Holder | lockfs.Leader) -> str:
    return f"{holder.host}:{holder.pid} #{holder.token}"


class Scenario:
    locks: Any
    slots: Any

    def __init__(self, step: Step) -> None:
        keep_values = "keepValues" in step
        if directory := step.get("directory"):
            self.locks = lockfs.Locks(f"{directory}/keys", keep_values=keep_values)
            self.slots = lockfs.Slots(f"{directory}/slots", step["slotCount"])
        else:
            self.locks = lockfs.FakeLocks(keep_values=keep_values)
            self.slots = lockfs.FakeSlots(step["slotCount"])
        self.is_closed = False
        self.actors = {number: Actor(self) for number in step["actors"]}
        self.tasks = [actor.task for actor in self.actors.values()]
        self.yields: dict[str, list[str]] = {}

    async def handle(self, step: Step) -> Facts:
        if step["op"] == "report":
            return await self.report(step.get("keys", []))
        if step["op"] == "close":
            await self.close()
        elif step["op"] == "revoke":
            self.revoke(step)
        elif step["op"] in ("watch", "observe"):
            self.start_follower(step)
        elif step["op"] == "unfollow":
            for task in self.actors[step["actor"]].followers:
                task.cancel()
        elif step["op"] == "cancel":
            self.actors[step["actor"]].task.cancel()
        else:
            self.actors[step["actor"]].start(step)
        return {}

    async def close(self) -> None:
        self.is_closed = True
        for task in self.tasks:
            task.cancel()
        await asyncio.wait(self.tasks)

    def revoke(self, step: Step) -> None:
        if step["name"] == "slot":
            self.slots.revoke(step["slot"])
        elif step["name"] == "directory":
            self.locks.revoke_directory()
        else:
            self.locks.revoke(step["name"])

    def start_follower(self, step: Step) -> None:
        fact = f"{step['op']} {step['name']} {step['actor']}"
        follow = self.watch if step["op"] == "watch" else self.observe
        task = asyncio.create_task(follow(step["name"], self.yields.setdefault(fact, [])))
        task.add_done_callback(lambda _: self.yields.pop(fact))
        self.tasks.append(task)
        self.actors[step["actor"]].followers.append(task)

    async def watch(self, key: str, yields: list[str]) -> None:
        async for value in self.locks.awatch(key):
            yields.append("unknown" if value is None else f"value={value.decode()}")

    async def observe(self, key: str, yields: list[str]) -> None:
        async for leader in self.locks.aobserve(key):
            if leader:
                yields.append(f"{describe_holder(leader)} value={leader.value.decode()}")
            else:
                yields.append("nobody")

    async def report(self, keys: list[str]) -> Facts:
        facts = {name: "; ".join(yields) for name, yields in self.yields.items()}
        for number, actor in self.actors.items():
            actor.report(facts, number)
        for key in keys:
            if key == "slot":
                facts["status slot"] = await self.describe_slots()
                continue
            status = await self.locks.astatus(key)
            parts = [f"waiters={status.waiters} locked={json.dumps(await self.locks.alocked(key))}"]
            for holder in status.holders:
                parts.append(f"{holder.mode.upper()} {describe_holder(holder)}")
            facts[f"status {key}"] = "; ".join(parts)
            facts[f"value {key}"] = (await self.locks.aread_value(key)).decode()
        if isinstance(self.locks, lockfs.FakeLocks):
            # No public call shows that a request for the directory is in its queue.
            facts["directory waiters"] = str(self.locks._directory.read_report(".lock").waiters)
        return facts

    async def describe_slots(self) -> str:
        status = await self.slots.astatus()
        processes = [f"{holder.host}:{holder.pid}" for holder in status.holders]
        return "; ".join([f"waiters={status.waiters}", *processes])


async def main() -> None:
    lines = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    scenario = None
    try:
        async for line in lines:
            step = json.loads(line)
            facts = {}
            if step["op"] == "open":
                scenario = Scenario(step)
            else:
                facts = await scenario.handle(step)
            print(json.dumps(facts), flush=True)
    finally:
        if scenario:  # Otherwise its actors would ignore the last cancellation.
            await scenario.close()


asyncio.run(main())
