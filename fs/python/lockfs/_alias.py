"""The names under which a lock is requested, for each version of the daemon.

A daemon rejects an alias with an option that it does not know, with EINVAL. A reload can change its
version in both directions, so each request starts with the newest alias.
"""

from __future__ import annotations

from ._backend import DIRECTORY_LOCK
from ._errors import unsupported
from ._options import Options

_MIN_DURATION = 0.001
_DIRECTORY_SUFFIX = f"/{DIRECTORY_LOCK}"


def current_alias(path: str, options: Options, wait: float | None) -> str:
    alias = f"{_basic_alias(path, options, wait)},task={options.task}"
    if options.ttl is None:
        # a second to hear of a revocation or a shutdown before the next holder starts
        alias += ",notice"
    if options.invalidate_on_error:
        alias += ",ivclose"
    return alias


def older_aliases(path: str, options: Options, wait: float | None) -> tuple[str, str]:
    """Return the alias for 0.9, and that for 0.7 and 0.8."""
    if path.endswith(_DIRECTORY_SUFFIX):  # It would not exclude the process's other tasks.
        raise unsupported(path, "lock_directory")
    if options.invalidate_on_error:
        raise unsupported(path, "invalidate_on_error")
    alias = _basic_alias(path, options, wait)
    if options.ttl is not None:
        return alias, alias
    # This grace period is how 0.9 spells `notice`. 0.8 would take it for a promise to stop, and
    # wait for up to a session TTL. `replace` makes it reject the alias instead, and affects nothing
    # else, because we never call write(2).
    return f"{alias},replace,grace=1000ns", alias


def _basic_alias(path: str, options: Options, wait: float | None) -> str:
    alias = f"{path}@{options.mode},async"
    if not path.endswith(_DIRECTORY_SUFFIX):
        alias += ",create"
    if not options.detect_deadlocks:
        alias += ",nodlckwt"
    if wait == 0:
        alias += ",wait=0"
    elif wait is not None:
        alias += f",wait={max(wait, _MIN_DURATION):.3f}"
    if options.ttl is not None:
        alias += f",ttl={max(options.ttl, _MIN_DURATION):.3f}"
    return alias
