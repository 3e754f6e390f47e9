"""What a channel knows of its host's lease. See "Watch the lease" in the manual's protocol.md."""

from __future__ import annotations

import math

from ._backend import LOST
from ._threads import now

# These are shares of the session TTL.
_SAFETY_MARGIN = 1 / 40
_TICK = 1 / 40
_TIME_TO_ANSWER = 1 / 10
_MAX_LEADER_GRACE = 1 / 5

# Times are in seconds.
_LEADER_GRACE = 2
_MAX_TICK = 0.25
_MAX_REPORT_GAP = 0.5  # A daemon that is running reports twice as often.

_NO_CLUSTER = "this host cannot reach its cluster"
_NO_ANSWER = "the daemon does not answer"


class Lease:
    def __init__(self) -> None:
        self.is_draining = False
        self._session_ttl = 10.0  # until the first report
        self._reported_at = -math.inf
        self._deadline = -math.inf
        self._tick_due_at = math.inf
        self._excused_ticks = 0  # left to answer in, after this process was paused
        self._was_excused = False  # for this deadline

    def note_report(self, line: str, asked_at: float) -> None:
        """Take a line such as "lease left=9800 ttl=10000 draining=0"."""
        words = line.replace("=", " ").split(" ")
        left = int(words[2]) / 1000
        self._session_ttl = int(words[4]) / 1000
        self.is_draining = words[6] == "1"
        self._reported_at = now()
        deadline = asked_at + left - self._session_ttl * _SAFETY_MARGIN
        if deadline > self._deadline:
            self._deadline = deadline
            self._was_excused = False

    def is_valid(self) -> bool:
        """If not, the host may still have a lease that it has not reported yet."""
        return now() < self._deadline

    def tick(self) -> float:
        """Allow for a pause of this process, and return the time until the next tick.

        The allowance is counted in ticks. A series of long calls that keep the GIL would use up any
        span of time before the feed could be read again.
        """
        time = now()
        interval = min(self._session_ttl * _TICK, _MAX_TICK)
        time_to_answer = self._session_ttl * _TIME_TO_ANSWER
        if time - self._tick_due_at > time_to_answer and not self._was_excused:
            self._excused_ticks = round(time_to_answer / interval)
            self._was_excused = True
        elif self._excused_ticks > 0:
            self._excused_ticks -= 1

        self._tick_due_at = time + interval
        for moment in (self._leader_deadline(), self._deadline):
            if time < moment < self._tick_due_at:
                self._tick_due_at = moment
        return self._tick_due_at - time

    def reason_to_stop(self) -> str | None:
        """Return why all holders must stop, if they must. Call it right after a tick."""
        if self.is_valid() or self._excused_ticks > 0:
            return None
        return f"{LOST}, because {_NO_ANSWER if self._is_silent() else _NO_CLUSTER}"

    def reason_to_step_down(self) -> str | None:
        """Like reason_to_stop, for leaders. No successor waits for them after an expired lease."""
        if self.is_draining:
            return "the daemon is shutting down"
        if now() < self._leader_deadline() or self._excused_ticks > 0:
            return None
        return f"{LOST}, because {_NO_ANSWER}" if self._is_silent() else _NO_CLUSTER

    def _leader_deadline(self) -> float:
        return self._deadline - min(_LEADER_GRACE, self._session_ttl * _MAX_LEADER_GRACE)

    def _is_silent(self) -> bool:
        return now() - self._reported_at > _MAX_REPORT_GAP
