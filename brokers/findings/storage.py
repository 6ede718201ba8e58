"""Encodes a detector's findings for the database. Each process decodes a revision once."""

import secrets
import zlib

import msgspec

from brokers.core.by_broker import BrokerCache
from brokers.findings.finding import Finding
from brokers.findings.models import DetectorRecord

Findings = tuple[Finding, ...]

# The revision and findings of each detector.
_decoded: BrokerCache[dict[str, tuple[int, Findings]]] = BrokerCache(lambda _: {})


def create_revision() -> int:
    """Return a random revision. Unlike a counter, it isn't reused after a backup is restored."""
    return secrets.randbits(62) + 1


def encode_findings(findings: Findings) -> bytes:
    encoded = msgspec.msgpack.encode(findings)
    # Decoding checks the types. A wrong one must fail in its detector, and not on every page.
    msgspec.msgpack.decode(encoded, type=Findings)
    return zlib.compress(encoded, 1)


def load_findings(broker_id: int, detector: str, revision: int) -> Findings:
    """Return a detector's findings as of `revision` or later."""
    if not revision:
        return ()
    cached = _decoded[broker_id].get(detector)
    if cached is not None and cached[0] == revision:
        return cached[1]
    rows = DetectorRecord.objects.filter(broker_id=broker_id, detector=detector)
    revision, encoded = rows.values_list("revision", "findings").first() or (0, None)
    findings: Findings = msgspec.msgpack.decode(zlib.decompress(encoded), type=Findings) if encoded else ()
    cache_findings(broker_id, detector, revision, findings)
    return findings


def cache_findings(broker_id: int, detector: str, revision: int, findings: Findings) -> None:
    _decoded[broker_id][detector] = (revision, findings)


def load_detector_state[S: msgspec.Struct](broker_id: int, detector: str, shape: type[S]) -> S:
    """Return what a detector remembered from its last successful run, or an empty state."""
    rows = DetectorRecord.objects.filter(broker_id=broker_id, detector=detector)
    state = rows.values_list("state", flat=True).first()
    return msgspec.msgpack.decode(state, type=shape) if state else shape()
