"""The six lock modes."""

from __future__ import annotations

MODES = ("nl", "cr", "cw", "pr", "pw", "ex")
WRITE_MODES = ("pw", "ex")  # Only these have a fencing token, and can set the value.

_COMPATIBLE = {
    "nl": {"nl", "cr", "cw", "pr", "pw", "ex"},
    "cr": {"nl", "cr", "cw", "pr", "pw"},
    "cw": {"nl", "cr", "cw"},
    "pr": {"nl", "cr", "pr"},
    "pw": {"nl", "cr"},
    "ex": {"nl"},
}


def conflicts(mode: str, other: str) -> bool:
    return other not in _COMPATIBLE[mode]


def covers(mode: str, other: str) -> bool:
    """Report whether mode excludes all that other does, so that a conversion to it never waits."""
    return _COMPATIBLE[mode] <= _COMPATIBLE[other]


def intent_of(mode: str) -> str:
    """Return the weak lock that a lock places on each directory above it."""
    if mode == "nl":
        return "nl"
    return "cr" if mode in ("cr", "pr") else "cw"
