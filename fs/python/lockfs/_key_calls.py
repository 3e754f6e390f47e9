"""The calls that take keys, which a directory and the lock on it have in common."""

from __future__ import annotations

import threading
from collections.abc import Iterable

from ._backend import LockSource
from ._claim import Claim
from ._keys import Key, key_name
from ._options import Options, checked_options
from ._requests import LockRequest, LockSetRequest


class KeyCalls:
    _directory: LockSource

    def lock(
        self,
        key: Key,
        *,
        shared: bool | None = None,
        mode: str | None = None,
        timeout: float | None = None,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = True,
        stop: threading.Event | None = None,
    ) -> LockRequest:
        """Return a request that holds the key's lock during a `with` or `async with` block.

        It waits for up to `timeout` seconds: 0 is a try-lock, and None waits indefinitely. With a
        `ttl`, the lock is lost that many seconds after it is granted or renewed. Setting `stop`
        ends the wait with StoppedError, and does not affect a holder. Locks are not reentrant.

        `mode` is "nl", "cr", "cw", "pr" (the same as shared=True), "pw" or "ex" (the default).
        With `detect_deadlocks`, a wait that is part of a deadlock can fail with DeadlockError.
        The value is marked invalid unless the block ends normally. With invalidate_on_error=False,
        an exception or an expired TTL leaves it valid.
        """
        options = checked_options(
            shared, mode, timeout, ttl, detect_deadlocks, invalidate_on_error, stop
        )
        return LockRequest(self._new_claim([self._path_of(key)], options))

    def lock_all(
        self,
        keys: Iterable[Key],
        *,
        shared: bool | None = None,
        mode: str | None = None,
        timeout: float | None = None,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = True,
        stop: threading.Event | None = None,
    ) -> LockSetRequest:
        """Like lock, for several keys: the block runs with all of their locks, or not at all.

        Every caller takes the keys in the same order, so two such requests cannot deadlock. The
        timeout covers them all, and a duplicate counts once.
        """
        if isinstance(keys, (str, bytes, bytearray)):
            raise TypeError("lock_all takes a list of keys; use lock for a single one")
        options = checked_options(
            shared, mode, timeout, ttl, detect_deadlocks, invalidate_on_error, stop
        )
        paths = sorted({self._path_of(key) for key in keys})
        if not paths:
            raise ValueError("lock_all needs at least one key")
        return LockSetRequest(self._new_claim(paths, options))

    def _new_claim(self, paths: list[str], options: Options) -> Claim:
        return Claim(self._directory, paths, options)

    def _path_of(self, key: Key) -> str:
        return self._directory.prefix + key_name(key)
