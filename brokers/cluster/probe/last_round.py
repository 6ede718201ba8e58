"""Reads the latest flow probe results and derives snapshot metrics from them."""

from brokers.cluster.probe.models import ProbeRound
from brokers.core.versions import Version

# How long a round's result stays valid: three probe intervals.
HOLDS_MS = 180_000
# Enough for one round per node in the largest clusters.
_MOST = 32
_LAST_ROUND = Version(ProbeRound, "MAX(at_ms)", where="broker_id = %s")


def get_latest_probe_results(broker_id: int, at_ms: int) -> list[ProbeRound]:
    """Return the results of a broker's latest scheduled probe, one per node, or an empty list if none is recent.

    Probes that failed because Warren is misconfigured are ignored.
    """
    if (_LAST_ROUND.read(broker_id) or 0) <= at_ms - HOLDS_MS:
        return []
    recent = ProbeRound.objects.filter(broker=broker_id, at_ms__gt=at_ms - HOLDS_MS, not_set_up=False, manual=False)
    rounds = list(recent.order_by("-at_ms")[:_MOST])
    return [row for row in rounds if row.at_ms == rounds[0].at_ms]


def get_probe_metrics(broker_id: int, at_ms: int) -> dict[str, float]:
    """Return `probe_failed` (1 if any node failed, else 0) and, on success, the slowest `probe_time` in seconds."""
    rounds = get_latest_probe_results(broker_id, at_ms)
    if not rounds:
        return {}
    if any(row.failed for row in rounds):
        return {"probe_failed": 1.0}
    return {"probe_failed": 0.0, "probe_time": max(row.took_ms for row in rounds) / 1000}
