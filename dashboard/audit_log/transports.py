"""Sends batches of audit log lines to standard output, syslog or a webhook.

Each function returns only after the destination has accepted the whole batch.
"""

import json
import socket
import sys
from base64 import b64encode
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec
from django.conf import settings

from brokers.notifications.channels import outgoing
from brokers.notifications.channels.base import DeliveryError
from brokers.rabbitmq.http.network_errors import is_certificate_error
from dashboard.audit_log.syslog import check_connection, send_frames
from dashboard.audit_log.tls import CA_FILE, build_forwarding_tls_context
from dashboard.core.config.audit_destination import STDOUT, Destination

# Facility 13 (log audit), severity 6 (informational).
_PRIORITY = 13 * 8 + 6
# The size of a part's fields other than `base64`.
_PART_OVERHEAD = 160


class SerializedEntry(NamedTuple):
    """An audit entry ready to send: its RFC 3339 time and its single-line JSON."""

    at: str
    json: bytes


def send_lines(destination: Destination, lines: Sequence[SerializedEntry], failures: int = 0) -> None:
    """Deliver the lines in order, after `failures` failed attempts. Raises DeliveryError."""
    try:
        if destination.scheme == STDOUT:
            _write_lines_to_stdout(lines)
        elif destination.scheme.startswith("syslog"):
            frames = b"".join(frame for line in lines for frame in build_frames(destination, *line))
            send_frames(destination, frames, is_retry=failures > 0)
        else:
            _post_lines_to_webhook(destination, lines)
    except DeliveryError as error:
        if is_certificate_error(error):
            raise DeliveryError(f"{error.detail} Check the receiver's certificate and {CA_FILE}.") from error
        raise


def find_connection_error(destination: Destination) -> str:
    """Connect without sending an entry, and return the error message, or ""."""
    try:
        if destination.scheme.startswith("syslog"):
            check_connection(destination)
        elif destination.scheme != STDOUT:
            tls = build_forwarding_tls_context() if destination.uses_tls else ""
            outgoing.check_connection(destination.url, tls, is_from_settings=True)
    except DeliveryError as error:
        return error.detail
    return ""


def _write_lines_to_stdout(lines: Sequence[SerializedEntry]) -> None:
    try:
        for line in lines:
            # One write per line, so that the output of Warren's other processes lands between lines.
            sys.stdout.buffer.write(line.json + b"\n")
            sys.stdout.buffer.flush()
    except OSError as error:
        raise DeliveryError(f"Could not write to standard output: {error.strerror}.") from error


def _post_lines_to_webhook(destination: Destination, lines: Sequence[SerializedEntry]) -> None:
    headers = {"Content-Type": "application/x-ndjson"}
    if settings.WARREN_AUDIT_FORWARD_AUTHORIZATION:
        headers["Authorization"] = settings.WARREN_AUDIT_FORWARD_AUTHORIZATION
    body = b"".join(line.json + b"\n" for line in lines)
    tls = build_forwarding_tls_context() if destination.uses_tls else ""
    allow_web_page = destination.url.endswith("#html")
    outgoing.post(destination.url, body, headers, tls, is_from_settings=True, allow_web_page=allow_web_page)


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
