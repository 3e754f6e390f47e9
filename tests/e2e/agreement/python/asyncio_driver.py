"""The driver for the Python package's asyncio calls. Each actor is a task."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import Any

import common
from common import Facts, Step


class Actor(common.BaseActor):
    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario)
        self.lost_blocks: list[common.Block] = []  # whose loss has canceled the task
        self.followers: list[asyncio.Task[None]] = []
        self.steps: asyncio.Queue[Step] = asyncio.Queue()
        self.timer: asyncio.TimerHandle | None = None
        self.task = asyncio.create_task(self.serve())

    def start(self, step: Step) -> None:
        self.outcome = "waits"
        self.steps.put_nowait(step)

    async def serve(self) -> Step:
        """Make calls, and return the step that ends the innermost block."""
        while not self.scenario.is_closed:
            try:
                step = await self.steps.get()
            except asyncio.CancelledError:
                self.note_losses()
                continue
            if step["op"] in common.ENDS_OF_BLOCKS:
                return step
            self.outcome = await self.outcome_of(step)
        return {"op": "leave"}

    def knows_of_loss(self, block: common.Block) -> bool:
        return block in self.lost_blocks

    def note_losses(self) -> bool:
        """Report whether a cancellation was caused by a loss."""
        lost = [b for b in self.blocks if b.held.lost.is_set() and not self.knows_of_loss(b)]
        self.lost_blocks += lost
        return bool(lost)

    async def outcome_of(self, step: Step) -> str:
        if delay := step.get("cancelAfter"):
            self.timer = asyncio.get_running_loop().call_later(delay / 1e6, self.task.cancel)
        try:
            await self.call(step)
        except asyncio.CancelledError:
            return "lost" if self.note_losses() else "canceled"
        except Exception as error:
            return common.describe_error(error)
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
            await self.find_lock(step["name"]).arenew(common.seconds_of(step, "ttl"))
        elif step["op"] == "convert":
            await self.convert(step)
        elif step["op"] == "lead":
            work = partial(self.run_block, step)
            await self.scenario.locks.alead(step["name"], work, **common.terms_of(step))
        else:
            async with self.request(step) as held:
                if "cancelAfter" not in step:
                    await self.run_block(step, held)

    async def convert(self, step: Step) -> None:
        lock = self.find_lock(step["name"])
        old_mode = lock.mode
        await lock.aconvert(step["mode"], timeout=common.timeout_of(step))
        if "cancelAfter" in step:
            self.stop_timer()
            await lock.aconvert(old_mode)

    async def run_block(self, step: Step, held: Any) -> None:
        if "extend" in step:
            await held.arenew(common.seconds_of(step, "extend"))
        self.enter_block(step, held)
        end = await self.serve()
        self.leave_block()

        if end["op"] == "fail":
            raise common.WorkError
        if end["op"] == "resign":
            await self.resign(held, end)

    async def resign(self, lock: Any, step: Step) -> None:
        """End a leader's function; see model_leaders_test.go."""
        self.task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        if "value" in step:
            await lock.aset_value(step["value"].encode())


class Scenario(common.BaseScenario):
    def __init__(self, step: Step) -> None:
        super().__init__(step)
        self.actors = {number: Actor(self) for number in step["actors"]}
        self.tasks: list[asyncio.Task[Any]] = [actor.task for actor in self.actors.values()]

    async def handle(self, step: Step) -> Facts:
        if step["op"] == "report":
            return await self.report(step.get("keys", []))
        if step["op"] == "close":
            await self.close()
        elif step["op"] == "revoke":
            self.revoke(step)
        elif step["op"] in common.FOLLOWERS:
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
        """Cancel the tasks until they end, because a leader that has lost campaigns again."""
        self.is_closed = True
        pending = set(self.tasks)
        while pending:
            for task in pending:
                task.cancel()
            _, pending = await asyncio.wait(pending, timeout=0.1)

    def start_follower(self, step: Step) -> None:
        fact = common.follower_name(step)
        task = asyncio.create_task(self.follow(step, self.yields.setdefault(fact, [])))
        task.add_done_callback(lambda _: self.yields.pop(fact))
        self.tasks.append(task)
        self.actors[step["actor"]].followers.append(task)

    async def follow(self, step: Step, yields: list[str]) -> None:
        async for state in self.states_of(step):
            yields.append(common.FOLLOWERS[step["op"]](state))

    def states_of(self, step: Step) -> AsyncIterator[Any]:
        if step["op"] == "watch":
            return self.locks.awatch(step["name"])
        if step["op"] == "observe":
            return self.locks.aobserve(step["name"])
        if step["op"] == "watchAll":
            return self.locks.awatch_all()
        return self.locks.aobserve_all()

    async def report(self, keys: list[str]) -> Facts:
        facts = self.start_report()
        for key in keys:
            if key == "slot":
                facts["status slot"] = common.describe_slots(await self.slots.astatus())
                continue
            status = await self.locks.astatus(key)
            facts[f"status {key}"] = common.describe_key(status, await self.locks.alocked(key))
            facts[f"value {key}"] = (await self.locks.aread_value(key)).decode()
        return facts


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
