"""The text of a channel's requests and answers. The manual's protocol.md describes it.

Lines are strings in which each character stands for one byte.
"""

from __future__ import annotations

import codecs
import os

from ._options import Options

ENCODING = "latin-1"

_MIN_DURATION = 0.001

Fields = dict[str, str]


def lock_options(options: Options, wait: float | None, creation: str) -> str:
    """creation is empty, or starts with a comma."""
    text = f"{options.mode}{creation},blocking,task={options.task}{_wait_option(wait)}"
    if not options.detect_deadlocks:
        text += ",nodlckwt"
    if options.invalidate_on_error:
        text += ",ivclose"
    if options.ttl is not None:
        text += _ttl_option(options.ttl)

    # These say how long the next holder waits after a revocation or a shutdown.
    if options.is_leader:
        return text + (",grace=2s" if options.ttl is None else ",leader")
    if options.ttl is None or options.will_lose_ttl:
        return text + ",notice"
    return text


def conversion_options(options: Options, mode: str, wait: float | None, ttl: float | None) -> str:
    """Without a TTL, the lock keeps the one that it has.

    There is no nodlckwt, or two readers that both upgrade would wait forever.
    """
    text = mode + _wait_option(wait)
    if options.invalidate_on_error:
        text += ",ivclose"
    if ttl is not None:
        text += _ttl_option(ttl)
    return text


def _wait_option(wait: float | None) -> str:
    if wait is None:
        return ""
    if wait == 0:
        return ",wait=0"
    return f",wait={format_duration(wait)}"


def _ttl_option(ttl: float) -> str:
    if ttl == float("inf"):
        return ",ttl=forever"
    return f",ttl={format_duration(ttl)}"


def format_duration(seconds: float) -> str:
    return f"{max(float(seconds), _MIN_DURATION):.3f}"


def new_random_id() -> int:
    return 1 + (int.from_bytes(os.urandom(8), "big") >> 2)


def parse_fields(line: str) -> Fields:
    fields = {}
    for word in line.split(" "):
        name, _, value = word.partition("=")
        fields[name] = value
    return fields


def escape_data(data: bytes) -> str:
    text = data.decode(ENCODING)
    return text.replace("\\", r"\134").replace(" ", r"\040").replace("\n", r"\012")


def unescape_data(text: str) -> bytes:
    """The daemon's only escapes are octal ones, which this codec replaces without a Python loop."""
    unescaped, _ = codecs.unicode_escape_decode(text.encode(ENCODING))
    return unescaped.encode(ENCODING)
