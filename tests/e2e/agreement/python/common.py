"""What the two drivers for the Python package share.

driver_test.go and facts_test.go describe their protocol.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import lockfs

Step = dict[str, Any]
Facts = dict[str, str]

ENDS_OF_BLOCKS = ("leave", "fail", "resign")


class WorkError(Exception):
    """An error of the application."""


OUTCOMES = {
    WorkError: "failed",
    lockfs.BusyError: "busy",
    lockfs.DeadlockError: "deadlock",
    lockfs.LostError: "lost",
    lockfs.StoppedError: "canceled",
    lockfs.LockError: "refused",
}


@dataclass
class Block:
    held: lockfs.Lock | lockfs.LockSet
    locks: dict[str, lockfs.Lock]


class BaseActor:
    def __init__(self, scenario: BaseScenario) -> None:
        self.scenario = scenario
        self.outcome = "ok"
        self.blocks: list[Block] = []
        self.explicit_lock: Any = None
        self.released_lock: Any = None

    def request(self, step: Step, **options: Any) -> Any:
        options.update(terms_of(step), timeout=timeout_of(step))
        if step["op"] == "lockSlot":
            return self.scenario.slots.lock(**options)

        if "shorthand" not in step:
            options["mode"] = step["mode"]
        elif step["mode"] == "pr":
            options["shared"] = True
        locks = self.scenario.locks
        if "through" in step:
            locks = self.scenario.actors[step["through"]].explicit_lock
        if step["op"] == "lock":
            return locks.lock(step["name"], **options)
        if step["op"] == "lockAll":
            return locks.lock_all(step["keys"], **options)
        if step["op"] == "lockDirectory":
            if "explicit" in step:
                options["inherit"] = False
            return self.scenario.directory.lock_directory(**options)
        raise ValueError(f"unknown step {step}")

    def enter_block(self, step: Step, held: Any) -> None:
        if step["op"] == "lockAll":
            locks = {key: held[key] for key in step["keys"]}
        else:
            names = {"lockDirectory": "directory", "lockSlot": "slot"}
            locks = {step.get("name") or names[step["op"]]: held}
        if "explicit" in step:
            is_parent = self.scenario.directory is not self.scenario.locks
            self.explicit_lock = held.within(self.scenario.locks) if is_parent else held
        self.blocks.append(Block(held, locks))
        self.outcome = "ok"

    def leave_block(self) -> None:
        self.released_lock = next(iter(self.blocks.pop().locks.values()))

    def find_lock(self, name: str) -> lockfs.Lock:
        if name == "released":
            return self.released_lock
        return next(block.locks[name] for block in reversed(self.blocks) if name in block.locks)

    def knows_of_loss(self, block: Block) -> bool:
        return block.held.lost.is_set()

    def report(self, facts: Facts, number: int) -> None:
        facts[f"actor {number}"] = self.outcome
        for depth, block in enumerate(self.blocks.copy()):
            for name, lock in block.locks.items():
                lock_id = f"{number}.{depth}.{name}"
                is_lost = self.knows_of_loss(block)
                facts[f"lock {lock_id}"] = "lost" if is_lost else describe_lock(lock)
                facts[f"wanted {lock_id}"] = json.dumps(lock.wanted.is_set())
                if isinstance(lock, lockfs.SlotLock):
                    facts[f"number {lock_id}"] = str(lock.slot)


class BaseScenario:
    locks: Any
    directory: Any  # the one that gets locked: locks, or its parent
    slots: Any
    actors: dict[int, Any]

    def __init__(self, step: Step) -> None:
        keep_values = "keepValues" in step
        locks_parent = "locksParent" in step
        if path := step.get("directory"):
            self.locks = lockfs.Locks(f"{path}/keys", keep_values=keep_values)
            self.directory = lockfs.Locks(path) if locks_parent else self.locks
            self.slots = lockfs.Slots(f"{path}-slots", step["slotCount"])
        else:
            self.locks = lockfs.FakeLocks(keep_values=keep_values)
            self.directory = lockfs.FakeLocks() if locks_parent else self.locks
            self.slots = lockfs.FakeSlots(step["slotCount"])
        self.is_closed = False
        self.yields: dict[str, list[str]] = {}

    def revoke(self, step: Step) -> None:
        if step["name"] == "slot":
            self.slots.revoke(step["slot"])
        elif step["name"] == "directory":
            self.directory.revoke_directory()
        else:
            self.locks.revoke(step["name"])

    def start_report(self) -> Facts:
        """Return the facts that take no call to find out."""
        facts = {name: "; ".join(yields) for name, yields in self.yields.copy().items()}
        for number, actor in self.actors.items():
            actor.report(facts, number)
        if isinstance(self.directory, lockfs.FakeLocks):
            # No public call shows that a request for the directory is in its queue.
            facts["waiters directory"] = str(self.directory._directory.read_report(".lock").waiters)
        return facts


def seconds_of(step: Step, field: str) -> float | None:
    return step[field] / 1000 if field in step else None


def timeout_of(step: Step) -> float | None:
    return 0 if "try" in step else seconds_of(step, "timeout")


def terms_of(step: Step) -> dict[str, Any]:
    """Return the options that lead has in common with the other requests."""
    terms = {"ttl": seconds_of(step, "ttl"), "detect_deadlocks": "detect" in step}
    if "invalidate" in step or "keepValid" in step:
        terms["invalidate_on_error"] = "invalidate" in step
    return terms


def follower_name(step: Step) -> str:
    return f"{step['op']} {step['name']} {step['actor']}"


def describe_error(error: Exception) -> str:
    if isinstance(error, lockfs.LockTimeoutError):
        return f"timeout: {error}"
    return OUTCOMES.get(type(error), repr(error))


def describe_lock(lock: lockfs.Lock) -> str:
    valid = json.dumps(lock.valid)
    return f"{lock.mode.upper()} #{lock.token} value={lock.value.decode()} valid={valid}"


def describe_holder(holder: lockfs.Holder | lockfs.Leader) -> str:
    return f"{holder.host}:{holder.pid} #{holder.token}"


def describe_value(value: bytes | None) -> str:
    return "unknown" if value is None else f"value={value.decode()}"


def describe_leader(leader: lockfs.Leader | None) -> str:
    return f"{describe_holder(leader)} value={leader.value.decode()}" if leader else "nobody"


def describe_key(status: lockfs.Status, is_locked: bool) -> str:
    holders = [f"{holder.mode.upper()} {describe_holder(holder)}" for holder in status.holders]
    return "; ".join([f"waiters={status.waiters} locked={json.dumps(is_locked)}", *holders])


def describe_slots(status: lockfs.Status) -> str:
    processes = [f"{holder.host}:{holder.pid}" for holder in status.holders]
    return "; ".join([f"waiters={status.waiters}", *processes])


def describe_map(describe: Callable[[Any], str], states: dict[str, Any] | None) -> str:
    if states is None:
        return "unknown"
    return "{" + ", ".join(f"{key} {describe(states[key])}" for key in sorted(states)) + "}"


# How to describe what each kind of follower yields.
FOLLOWERS = {
    "watch": describe_value,
    "observe": describe_leader,
    "watchAll": partial(describe_map, describe_value),
    "observeAll": partial(describe_map, describe_leader),
}
