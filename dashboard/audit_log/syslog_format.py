"""Formats audit entries as RFC 5424 messages that fit the receiver's size limit."""

from __future__ import annotations

import json
import socket
from base64 import b64encode
from collections.abc import Iterator

import msgspec

from dashboard.core.config.audit_destination import Destination

# Facility 13 (log audit), severity 6 (informational).
_PRIORITY = 13 * 8 + 6
# The size of a part's fields other than `base64`.
_PART_OVERHEAD = 160


def build_frames(destination: Destination, at: str, entry: bytes) -> Iterator[bytes]:
    """Yield the framed syslog messages for one entry's JSON."""
    hostname = socket.gethostname().encode("ascii", "replace").decode() or "-"
    header = f"<{_PRIORITY}>1 {at} {hostname} warren - audit - ".encode()
    limit = destination.max_size - len(header) - 1
    for body in [entry] if len(entry) <= limit else _split_entry(entry, limit):
        # Without the line break, a receiver that ignores length prefixes would store a batch as one message.
        message = header + body + b"\n"
        yield b"%d %b" % (len(message), message) if destination.counts_octets else message


def _split_entry(entry: bytes, limit: int) -> Iterator[bytes]:
    """Yield the entry in parts, and then a shortened entry, which is last so that removing duplicates keeps it."""
    record = json.loads(entry)
    size = (limit - _PART_OVERHEAD) // 4 * 3
    starts = range(0, len(entry), size)
    fields = {"type": "warren.audit_part", "id": record["id"], "at": record["at"], "parts": len(starts)}
    for number, start in enumerate(starts, 1):
        yield msgspec.json.encode(fields | {"part": number, "base64": b64encode(entry[start : start + size]).decode()})
    had_changes = bool(record["changes"]) or record["changes_truncated"]
    record |= {"changes": [], "changes_truncated": had_changes, "details": {}, "parts": len(starts)}
    while len(shortened := msgspec.json.encode(record)) > limit:
        longest = max((name for name in record if isinstance(record[name], str)), key=lambda name: len(record[name]))
        record[longest] = record[longest][: len(record[longest]) // 2] + "…"
    yield shortened
