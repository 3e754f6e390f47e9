"""Notices when an application sets the event that it has passed as `stop`.

There is no way to wait for a threading.Event and something else, so one thread polls them all.
"""

from __future__ import annotations

import threading
import traceback

from ._threads import Doorbell, Job, PerProcess, sleep

POLL_INTERVAL = 0.05  # seconds


class StopPoller:
    def __init__(self) -> None:
        self._stops: dict[Job, threading.Event] = {}
        self._new_stop = Doorbell()

    def loops(self) -> list[Job]:
        return [self._poll]

    def add(self, on_stop: Job, stop: threading.Event) -> None:
        """Call on_stop once the event is set. It must not block."""
        self._stops[on_stop] = stop
        self._new_stop.ring()

    def remove(self, on_stop: Job) -> None:
        self._stops.pop(on_stop, None)

    def _poll(self) -> None:
        while True:
            if not self._stops:
                self._new_stop.wait()
            sleep(POLL_INTERVAL)
            for on_stop, stop in self._stops.copy().items():
                try:
                    if stop.is_set():
                        self.remove(on_stop)
                        on_stop()
                except Exception:  # The event of a multiprocessing.Manager fails once that exits.
                    self.remove(on_stop)
                    traceback.print_exc()


stop_poller = PerProcess(StopPoller)
