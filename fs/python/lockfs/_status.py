"""Who holds a key, and how many wait for it."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from datetime import datetime, timezone

from ._modes import WRITE_MODES

_ESCAPED_BYTE = re.compile(rb"\\([0-3][0-7][0-7])")


@dataclass(frozen=True)
class Holder:
    """A process that holds a lock. Its token is 0 unless the mode is "pw" or "ex"."""

    mode: str
    host: str
    pid: int
    command: str
    token: int
    since: datetime


@dataclass(frozen=True)
class Status:
    """A key's holders in any mode but "nl", and the number of requests that wait for it."""

    holders: list[Holder]
    waiters: int


@dataclass
class Report:
    """All that the daemon says about a file. The defaults describe a key without a file."""

    has_file: bool = False
    is_valid: bool = True
    has_hold: bool = False  # a lock that no process is using
    is_stalled: bool = False  # a semaphore's queue, because of a silent host
    waiters: int = 0
    holders: list[Holder] = field(default_factory=list)
    writer: Holder | None = None  # the holder that has set the present value
    above: list[tuple[str, Holder]] = field(default_factory=list)  # with their paths
    below: list[tuple[str, Holder]] = field(default_factory=list)

    def status(self) -> Status:
        return Status(self.holders, self.waiters)


def parse_report(text: bytes) -> Report:
    """Parse the contents of NAME@nl,status."""
    report = Report()
    for line in text.splitlines():
        kind, _, rest = line.partition(b" ")
        fields = dict(_parse_field(word) for word in rest.split())
        if kind == b"file":
            report.has_file = True
            report.is_valid = fields["valid"] == "1"
            report.waiters = int(fields["waiters"])
        elif kind == b"held":
            report.holders.append(_parse_holder(fields))
            report.has_hold |= fields.get("hold") == "1"
            if fields.get("wrote") == "1":
                report.writer = report.holders[-1]
        elif kind == b"stalled":
            report.is_stalled = True
        elif kind == b"above":
            report.above.append((fields["path"], _parse_holder(fields)))
        elif kind == b"below":
            report.below.append((fields["path"], _parse_holder(fields)))
    return report


def _parse_field(word: bytes) -> tuple[str, str]:
    name, _, escaped = word.partition(b"=")
    return name.decode(), unescape(escaped).decode(errors="replace")


def unescape(escaped: bytes) -> bytes:
    return _ESCAPED_BYTE.sub(lambda match: bytes([int(match[1], 8)]), escaped)


def _parse_holder(fields: dict[str, str]) -> Holder:
    mode = fields["mode"].lower()
    since = fields.get("since", "1970-01-01").removesuffix("Z")  # Python 3.9 does not know the Z.
    return Holder(
        mode=mode,
        host=fields.get("host", ""),
        pid=int(fields.get("pid", 0)),
        command=fields.get("comm", ""),
        token=int(fields.get("token", 0)) if mode in WRITE_MODES else 0,
        since=datetime.fromisoformat(since).replace(tzinfo=timezone.utc),
    )
