"""Applies the daemon's reports about a directory to a map, for watch_all and observe_all.

The daemon has all the rules; see "Follow a directory" in the manual's protocol.md.
"""

from __future__ import annotations

import errno
import hashlib
import os
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from ._backend import Directory
from ._errors import OUTAGES, LockError, translate
from ._keys import key_of_name
from ._leader import Leader
from ._lines import Fields, parse_fields, unescape_data
from ._refusals import permission_error
from ._threads import Job

_T = TypeVar("_T")

# Several files can be listed under one key, as `a%3Ab` and `a:b` are. The lowest rank wins.
_Rank = tuple[bool, str]  # whether no key maps to the file, and its name


@dataclass(frozen=True)
class Listing(Generic[_T]):
    """One state of a directory. Two of them are compared without a look at their items."""

    checksum: int
    items: dict[str, _T] = field(compare=False)  # the reader's own, which its next read changes


class ListingReader(Generic[_T]):
    """See _following.Reader. Its map outlasts a stream."""

    subject: str  # of the stream

    def __init__(self, directory: Directory, path: str, on_change: Job) -> None:
        self._path = path
        self._stream = directory.follow(self.subject, on_change)
        self._is_known = False
        self._had_outage = False  # since the last report of a state

        self._files: dict[str, dict[_Rank, _T]] = {}  # by key
        self._items: dict[str, _T] = {}
        self._checksum = 0  # the sum of the items' hashes

    def read(self) -> Listing[_T] | None:
        try:
            lines = self._stream.read_report(is_resume=self._had_outage)
        except Exception as error:
            explained = _explain_error(translate(error, self._path), os.path.dirname(self._path))
            self._is_known = False
            self._had_outage |= isinstance(explained, OUTAGES)
            raise explained from None
        for line in lines:
            self._apply(line)
        return Listing(self._checksum, self._items) if self._is_known else None

    def close(self) -> None:
        self._stream.close()

    def _parse_item(self, fields: Fields) -> _T:
        raise NotImplementedError

    def _apply(self, line: str) -> None:
        kind, _, rest = line.partition(" ")
        if kind == "clear":
            self._files = {}
            self._items = {}
            self._checksum = 0
        elif kind == "value":
            fields = parse_fields(rest)
            self._update_file(fields["name"], self._parse_item(fields))
        elif kind == "gone":
            self._update_file(parse_fields(rest)["name"], None)
        elif kind == "end":
            self._is_known = True
            self._had_outage = False
        elif kind == "unknown":
            self._is_known = False
            self._had_outage = True

    def _update_file(self, escaped_name: str, item: _T | None) -> None:
        name = _parse_text(escaped_name)
        own_key = key_of_name(name)
        key = own_key or name
        rank = (own_key is None, escaped_name)

        files = self._files.setdefault(key, {})
        if item is None:
            files.pop(rank, None)
        else:
            files[rank] = item

        if key in self._items:
            self._checksum -= _hash_item(key, self._items[key])
        if files:
            self._items[key] = files[min(files)]
            self._checksum += _hash_item(key, self._items[key])
        else:
            self._items.pop(key, None)
            del self._files[key]


class ValuesReader(ListingReader[bytes]):
    subject = "values"

    def _parse_item(self, fields: Fields) -> bytes:
        return unescape_data(fields["data"])


class MembersReader(ListingReader[Leader]):
    subject = "members"

    def _parse_item(self, fields: Fields) -> Leader:
        return Leader(
            value=unescape_data(fields["data"]),
            host=_parse_text(fields["host"]),
            pid=int(fields["pid"]),
            token=int(fields["token"]),
        )


def _parse_text(escaped: str) -> str:
    return unescape_data(escaped).decode(errors="replace")


def _hash_item(key: str, item: object) -> int:
    """With the built-in hash, a sum could stay the same when two keys swap their values."""
    return int.from_bytes(hashlib.sha256(ascii((key, item)).encode()).digest(), "big")


def _explain_error(error: Exception, directory: str) -> Exception:
    code = error.errno if isinstance(error, OSError) else None
    if code == errno.ENOTDIR:
        text = "not a directory; a file is in the place of the directory or of a parent"
        return NotADirectoryError(errno.ENOTDIR, text, directory)
    if code == errno.EACCES:
        return permission_error("this user cannot list the directory", directory)
    if code == errno.EFBIG:
        return LockError(
            f"{directory}: the names and values in the directory exceed 16 MiB; "
            "spread its keys over several directories"
        )
    return error
