"""The driver for the Python package's blocking calls. Each actor is a thread."""

from __future__ import annotations

import json
import queue
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import common
import lockfs
from common import Facts, Step


class Actor(common.BaseActor):
    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario)
        self.steps: queue.SimpleQueue[Step] = queue.SimpleQueue()
        self.stops: list[threading.Event] = []  # of the calls in progress, the innermost last
        self.requests: list[Any] = []  # of the `with` statements that it has entered
        self.follower_stops: list[threading.Event] = []

    def start(self, step: Step) -> None:
        self.outcome = "waits"
        self.steps.put(step)

    def cancel(self) -> None:
        self.stops[-1].set()

    def close(self) -> None:
        self.steps.put({"op": "leave"})
        for stop in self.stops + self.follower_stops:
            stop.set()
        for request in self.requests.copy():  # Nothing else ends the wait of a conversion.
            with suppress(lockfs.LostError):
                request.release()

    def serve(self) -> Step:
        """Make calls, and return the step that ends the innermost block."""
        while not self.scenario.is_closed:
            step = self.steps.get()
            if step["op"] in common.ENDS_OF_BLOCKS:
                return step
            self.outcome = self.outcome_of(step)
        return {"op": "leave"}

    def outcome_of(self, step: Step) -> str:
        stop = threading.Event()
        self.stops.append(stop)
        if delay := step.get("cancelAfter"):
            threading.Timer(delay / 1e6, stop.set).start()
        try:
            self.call(step, stop)
        except Exception as error:
            return common.describe_error(error)
        finally:
            self.stops.pop()
        return "ok"

    def call(self, step: Step, stop: threading.Event) -> None:
        if step["op"] == "set":
            self.find_lock(step["name"]).set_value(step.get("value", "").encode())
        elif step["op"] == "renew":
            self.find_lock(step["name"]).renew(common.seconds_of(step, "ttl"))
        elif step["op"] == "convert":
            self.find_lock(step["name"]).convert(step["mode"], timeout=common.timeout_of(step))
        elif step["op"] == "lead":
            self.lead(step, stop)
        else:
            self.hold(step, self.request(step, stop=stop))

    def lead(self, step: Step, stop: threading.Event) -> None:
        work = partial(self.run_block, step)
        if self.scenario.locks.lead(step["name"], work, stop=stop, **common.terms_of(step)) is None:
            raise lockfs.StoppedError("the campaign has ended")

    def hold(self, step: Step, request: Any) -> None:
        with request as held:
            self.requests.append(request)
            try:
                if "cancelAfter" not in step:
                    self.run_block(step, held)
            finally:
                self.requests.pop()

    def run_block(self, step: Step, held: Any) -> str:
        """Return a result, which lead must pass on."""
        if "extend" in step:
            held.renew(common.seconds_of(step, "extend"))
        self.enter_block(step, held)
        end = self.serve()
        self.leave_block()

        if end["op"] == "fail":
            raise common.WorkError
        if end["op"] == "resign":
            self.resign(held, step, end)
        return "done"

    def resign(self, lock: lockfs.Lock, campaign: Step, step: Step) -> None:
        """End a leader's function; see model_leaders_test.go."""
        self.cancel()
        lock.lost.wait()
        if "value" in step:
            lock.set_value(step["value"].encode())
        if "ttl" in campaign:
            try:
                lock.renew(3600)
            except lockfs.LostError as error:  # lead would hide it
                raise common.WorkError from error


class Scenario(common.BaseScenario):
    def __init__(self, step: Step) -> None:
        super().__init__(step)
        self.actors = {number: Actor(self) for number in step["actors"]}
        self.threads: list[threading.Thread] = []
        for actor in self.actors.values():
            self.start_thread(actor.serve)

    def start_thread(self, target: Callable[[], object]) -> None:
        thread = threading.Thread(target=target, daemon=True)
        self.threads.append(thread)
        thread.start()

    def handle(self, step: Step) -> Facts:
        if step["op"] == "report":
            return self.report(step.get("keys", []))
        if step["op"] == "close":
            self.close()
        elif step["op"] == "revoke":
            self.revoke(step)
        elif step["op"] in common.FOLLOWERS:
            stop = threading.Event()
            self.actors[step["actor"]].follower_stops.append(stop)
            self.start_thread(partial(self.follow, step, stop))
        elif step["op"] == "unfollow":
            for stop in self.actors[step["actor"]].follower_stops:
                stop.set()
        elif step["op"] == "cancel":
            self.actors[step["actor"]].cancel()
        else:
            self.actors[step["actor"]].start(step)
        return {}

    def close(self) -> None:
        self.is_closed = True
        for actor in self.actors.values():
            actor.close()
        for thread in self.threads:
            thread.join()

    def follow(self, step: Step, stop: threading.Event) -> None:
        fact = common.follower_name(step)
        self.yields[fact] = []
        for state in self.states_of(step, stop):
            self.yields[fact].append(common.FOLLOWERS[step["op"]](state))
        del self.yields[fact]

    def states_of(self, step: Step, stop: threading.Event) -> Iterator[Any]:
        if step["op"] == "watch":
            return self.locks.watch(step["name"], stop=stop)
        if step["op"] == "observe":
            return self.locks.observe(step["name"], stop=stop)
        if step["op"] == "watchAll":
            return self.locks.watch_all(stop=stop)
        return self.locks.observe_all(stop=stop)

    def report(self, keys: list[str]) -> Facts:
        facts = self.start_report()
        for key in keys:
            if key == "slot":
                facts["status slot"] = common.describe_slots(self.slots.status())
                continue
            status = self.locks.status(key)
            facts[f"status {key}"] = common.describe_key(status, self.locks.locked(key))
            facts[f"value {key}"] = self.locks.read_value(key).decode()
        return facts


def main() -> None:
    scenario = None
    for line in sys.stdin:
        step = json.loads(line)
        facts = {}
        if step["op"] == "open":
            scenario = Scenario(step)
        else:
            facts = scenario.handle(step)
        print(json.dumps(facts), flush=True)


main()
