"""How a key becomes a file name."""

from __future__ import annotations

import hashlib
import re
from typing import Union
from urllib.parse import unquote
from uuid import UUID

Key = Union[str, int, UUID]

_BYTE_TO_ESCAPE = re.compile(rb"^\.|[^A-Za-z0-9_.-]")
_MAX_NAME_LENGTH = 200
_PLAIN_NAME = re.compile(rf"[A-Za-z0-9_-]{{1,{_MAX_NAME_LENGTH}}}")
_PREFIX_LENGTH = 128  # how much of a longer name stays readable


def key_name(key: Key) -> str:
    """Return the name of a key's file, which is the same in every language.

    An int or a UUID is the same key as its string.
    """
    if type(key) is str and _PLAIN_NAME.fullmatch(key):
        return key
    data = _encode(key)
    if not data:
        raise ValueError("a key must not be empty")
    name = _BYTE_TO_ESCAPE.sub(_escape, data).decode()
    if len(name) <= _MAX_NAME_LENGTH:
        return name
    return f"{name[:_PREFIX_LENGTH]}~{hashlib.sha256(data).hexdigest()}"


def key_of_name(name: str) -> str | None:
    """Undo key_name. Return None for a truncated name, or one that it would spell differently."""
    key = unquote(name)
    return key if key_name(key) == name else None


def _encode(key: Key) -> bytes:
    # str(key) would turn a member of an enum into its name instead of its value.
    if isinstance(key, str):
        return key.encode()
    if isinstance(key, int) and not isinstance(key, bool):
        return b"%d" % key
    if isinstance(key, UUID):
        return str(key).encode()
    raise TypeError(f"a key must be a str, an int or a UUID, not {type(key).__name__}")


def _escape(match: re.Match[bytes]) -> bytes:
    return b"%%%02X" % ord(match[0])
