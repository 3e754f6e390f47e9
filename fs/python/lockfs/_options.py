"""The options of a request, and the checks of what an application passes for them."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import SupportsFloat

from ._modes import MODES

_MAX_SECONDS = 10**8  # three years; a longer timeout or TTL counts as none


@dataclass
class Options:
    mode: str = "ex"
    timeout: float | None = None
    ttl: float | None = None
    detect_deadlocks: bool = False
    invalidate_on_error: bool = False
    is_leader: bool = False
    will_lose_ttl: bool = False  # The TTL is provisional; see _semaphore.py.
    stop: threading.Event | None = None  # see Locks.lock and Locks.lead
    task: int = 0  # set when the request starts; see _tasks.py


def checked_options(
    shared: bool | None,
    mode: str | None,
    timeout: float | None,
    ttl: float | None,
    detect_deadlocks: bool,
    invalidate_on_error: bool,
    stop: threading.Event | None = None,
) -> Options:
    if mode is None:
        mode = "pr" if shared else "ex"
    else:
        mode = checked_mode(mode)
        if shared is not None and bool(shared) != (mode == "pr"):
            raise ValueError(f"mode={mode!r} contradicts shared={shared}; pass only one of them")
    options = Options(
        mode, checked_timeout(timeout), checked_ttl(ttl), detect_deadlocks, invalidate_on_error
    )
    if stop is not None:
        check_stop(stop)
        options.stop = stop
    return options


def checked_mode(mode: str) -> str:
    if not isinstance(mode, str):
        raise TypeError(f"mode must be a str, such as 'pr', not {mode!r}")
    if mode.lower() not in MODES:
        raise ValueError(f"mode must be one of {', '.join(MODES)}, not {mode!r}")
    return mode.lower()


def checked_timeout(timeout: float | None) -> float | None:
    if timeout is None:
        return None
    _check_is_number("timeout", timeout)
    if not timeout >= 0:  # The negation refuses NaN too.
        raise ValueError(f"timeout must be None or at least 0 seconds, not {timeout}")
    return None if timeout > _MAX_SECONDS else timeout


def checked_renewal(ttl: float) -> float:
    return float(checked_ttl(ttl) or _MAX_SECONDS)


def check_stop(stop: threading.Event | None) -> None:
    if stop is not None and not hasattr(stop, "is_set"):
        raise TypeError(f"stop must be None or a threading.Event, not {stop!r}")


def checked_ttl(ttl: float | None) -> float | None:
    if ttl is None:
        return None
    _check_is_number("ttl", ttl)
    if not ttl > 0:
        raise ValueError(f"ttl must be None or more than 0 seconds, not {ttl}")
    return None if ttl > _MAX_SECONDS else ttl


def _check_is_number(name: str, seconds: object) -> None:
    if not isinstance(seconds, (int, float, SupportsFloat)):
        raise TypeError(f"{name} must be None or a number of seconds, not {seconds!r}")
