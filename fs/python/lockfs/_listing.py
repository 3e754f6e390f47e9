"""Reads a directory's values or members, for Locks.watch_all and Locks.observe_all."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from functools import partial
from typing import Generic, TypeVar

from ._backend import Directory
from ._errors import LockError, UnsupportedError
from ._ioctl import Lease, Session
from ._keys import key_of_name
from ._leader import Leader
from ._refusals import permission_error
from ._roster import Members, Roster
from ._status import unescape
from ._threads import monotonic

_T = TypeVar("_T")
_Fields = dict[bytes, bytes]  # of one line, still escaped

_DEFAULT_SESSION_TTL = 10.0  # seconds; stands in while the directory has always been missing

_monotonic = partial(monotonic)  # hidden from freezegun, as in _following.py


class ListingReader(Generic[_T]):
    """Remembers the last text, so that it need not parse an unchanged directory again."""

    def __init__(self) -> None:
        self._text = b""
        self._present: dict[str, _T] = {}

    def __call__(self, directory: Directory, path: str) -> dict[str, _T] | None:
        return self._read_present(directory, path)

    def note_outage(self) -> None:
        pass

    def _item_of(self, fields: _Fields) -> _T | None:
        """Return what to list for a file, or None to leave it out."""
        raise NotImplementedError

    def _read_present(self, directory: Directory, path: str) -> dict[str, _T]:
        text = directory.read_listing(path)
        if text != self._text:
            self._present = self._parse(text)
            self._text = text
        return self._present

    def _parse(self, text: bytes) -> dict[str, _T]:
        """A file of no key is listed under its name, unless a key has that."""
        items: dict[str, _T] = {}
        for fields in _value_lines(text):
            item = self._item_of(fields)
            if item is None:
                continue
            name = unescape(fields[b"name"]).decode(errors="replace")
            key = key_of_name(name)
            if key is None:
                items.setdefault(name, item)
            else:
                items[key] = item
        return items


class ValuesReader(ListingReader[bytes]):
    def _item_of(self, fields: _Fields) -> bytes:
        return unescape(fields[b"data"])


class MembersReader(ListingReader[Leader]):
    def __init__(self) -> None:
        super().__init__()
        self._roster = Roster()
        self._session: Session | None = None

    def __call__(self, directory: Directory, path: str) -> Members | None:
        present = self._read_present(directory, path)
        if session := directory.query_session():
            before = self._session or session
            # The application's loop may have been busy until the host had a new session.
            if session.id != before.id:
                self.note_outage()
            elif _shows_risk(before.lease, session.lease):
                self._roster.note_risk()
            self._session = session
        session_ttl = self._session.lease.session_ttl if self._session else _DEFAULT_SESSION_TTL
        return self._roster.update(present, _monotonic(), session_ttl)

    def note_outage(self) -> None:
        self._roster.note_outage()

    def _item_of(self, fields: _Fields) -> Leader | None:
        if b"token" not in fields:
            return None
        return Leader(
            value=unescape(fields[b"data"]),
            host=unescape(fields[b"host"]).decode(errors="replace"),
            pid=int(fields[b"pid"]),
            token=int(fields[b"token"]),
        )


def _shows_risk(before: Lease, lease: Lease) -> bool:
    """Members step down before their lease expires, and when their daemon starts to shut down."""
    is_in_jeopardy = lease.left < lease.session_ttl / 2
    has_begun_to_drain = lease.is_draining and not before.is_draining
    return is_in_jeopardy or has_begun_to_drain


def _value_lines(text: bytes) -> Iterator[_Fields]:
    """Parse the contents of DIR/.lock@nl,values."""
    for line in text.split(b"\n"):
        kind, *words = line.split(b" ")
        if kind == b"value":
            pairs = (word.partition(b"=") for word in words)
            yield {name: escaped for name, _, escaped in pairs}


def explain_listing_error(error: Exception, directory: str) -> Exception:
    code = error.errno if isinstance(error, OSError) else None
    if code == errno.EINVAL:
        advice = "needs lockfs 0.12 or later; upgrade the daemon"
        return UnsupportedError(f"{directory}: following a directory {advice}")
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
