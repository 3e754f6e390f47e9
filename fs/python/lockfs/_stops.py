"""Notices when an application sets the event that it has passed as `stop`.

There is no way to wait for a threading.Event and something else, so one thread polls them all.
"""

from __future__ import annotations

import threading
import traceback
from collections.abc import Callable

from ._threads import Doorbell, Job, PerProcess, sleep

POLL_INTERVAL = 0.05  # seconds

_OnError = Callable[[BaseException], None]


def _print_error(_: BaseException) -> None:
    traceback.print_exc()


class StopPoller:
    def __init__(self) -> None:
        self._stops: dict[Job, tuple[threading.Event, _OnError]] = {}
        self._new_stop = Doorbell()

    def loops(self) -> list[Job]:
        return [self._poll]

    def add(self, on_stop: Job, stop: threading.Event, on_error: _OnError = _print_error) -> None:
        """Call on_stop once the event is set, or on_error if it fails. Neither may block."""
        self._stops[on_stop] = (stop, on_error)
        self._new_stop.ring()

    def remove(self, on_stop: Job) -> None:
        self._stops.pop(on_stop, None)

    def _poll(self) -> None:
        while True:
            if not self._stops:
                self._new_stop.wait()
            sleep(POLL_INTERVAL)
            for on_stop, (stop, on_error) in self._stops.copy().items():
                try:
                    if stop.is_set():
                        self.remove(on_stop)
                        on_stop()
                except BaseException as error:  # A multiprocessing.Manager may have exited.
                    self.remove(on_stop)
                    on_error(error)


stop_poller = PerProcess(StopPoller)
