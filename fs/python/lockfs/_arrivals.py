"""Sends the requests for one key to the daemon in the order in which they were made."""

from __future__ import annotations

from collections import deque

from ._threads import Job, Pool, new_mutex


class Arrivals:
    """Keeps the threads of a pool from overtaking each other on their way to a key's queue.

    Each job starts when the previous one for its path has called pass_turn.
    """

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._unsorted: deque[tuple[str, Job]] = deque()

        self._mutex = new_mutex()  # not for the application's thread, which signals can interrupt
        self._lines: dict[str, deque[Job]] = {}  # the jobs behind the one whose turn it is

    def submit(self, path: str, job: Job) -> None:
        try:
            self._unsorted.append((path, job))
            self._pool.submit(self._sort_next)
        except BaseException:  # from a signal handler
            self._pool.submit(self._sort_next)
            raise

    def pass_turn(self, path: str) -> None:
        with self._mutex:
            if line := self._lines[path]:
                self._pool.submit(line.popleft())
            else:
                del self._lines[path]

    def _sort_next(self) -> None:
        with self._mutex:
            if not self._unsorted:
                return
            path, job = self._unsorted.popleft()
            if path in self._lines:
                self._lines[path].append(job)
                return
            self._lines[path] = deque()
        job()
