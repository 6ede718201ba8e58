"""Reads and decrypts the archive and the undo copies, without using Warren's code."""

from dataclasses import dataclass

import msgspec
import zstandard
from cryptography.fernet import Fernet
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.soak.kills.warren import Warren

UNDO = "undo"
# One statement, so that it sees rows and segments at the same moment.
_SEGMENTS_AND_ROWS = """
    SELECT s.id, k.queue, s.job_id, k.sealed_key, s.sealed, s.expires_ms, NULL, NULL, NULL
    FROM letters_archivesegment s JOIN letters_archivekey k ON k.id = s.key_id WHERE k.vhost = ?
    UNION ALL
    SELECT segment_id, queue, NULL, NULL, NULL, NULL, slot, place, doubt
    FROM letters_inboxletter WHERE vhost = ? AND segment_id IS NOT NULL
"""


@dataclass(frozen=True)
class Content:
    queue: str
    # "here", "leaving", "copy" for a safety copy, or `UNDO`.
    place: str
    properties: bytes
    body: bytes
    is_in_doubt: bool = False
    # Set only for undo copies.
    expires_ms: int | None = None


def read_stored_content(warren: Warren, vhost: str) -> list[Content]:
    """Return all content. Every row must have its own slot, and a slot without a row must be an undo copy."""
    found = []
    records = warren.query_database(_SEGMENTS_AND_ROWS, vhost, vhost)
    slots = {}
    for segment, queue, job_id, key, sealed, expires_ms, *_ in records:
        for slot, parts in enumerate(_decrypt(warren, key, sealed) if sealed else ()):
            if parts and job_id:
                found.append(Content(queue, UNDO, *parts[2:], expires_ms=expires_ms))
            elif parts:
                slots[segment, slot] = parts[2:]
    for segment, queue, *_, slot, place, doubt in records:
        if place:
            assert (segment, slot) in slots, f"A row in {vhost} has no content."
            found.append(Content(queue, place, *slots.pop((segment, slot)), bool(doubt)))
    assert not slots, f"{len(slots)} messages in {vhost} have no row, but were not erased."
    return found


def _decrypt(warren: Warren, key: bytes, sealed: bytes) -> list[list[bytes] | None]:
    cipher = AESGCM(Fernet(warren.secret_key).decrypt(key))
    return msgspec.msgpack.decode(zstandard.decompress(cipher.decrypt(sealed[:12], sealed[12:], None)))
