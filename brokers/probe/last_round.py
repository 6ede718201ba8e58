"""What the flow probe found last, and the figures of a broker's snapshot that come of it."""

from __future__ import annotations

from brokers.probe.models import ProbeRound

# So long a round says how a broker is: three of them, a minute apart.
HOLDS_MS = 180_000
# Nodes of the largest clusters.
_MOST = 32


def newest_rounds(broker_id: int, at_ms: int) -> list[ProbeRound]:
    """Return the newest round through each node, unless it is too old. Rounds that were not set up don't count."""
    recent = ProbeRound.objects.filter(broker=broker_id, at_ms__gt=at_ms - HOLDS_MS, not_set_up=False)
    rounds = list(recent.order_by("-at_ms")[:_MOST])
    return [row for row in rounds if row.at_ms == rounds[0].at_ms]


def last_figures(broker_id: int, at_ms: int) -> dict[str, float]:
    """Return the broker's measures `probe_failed`, and where no node failed `probe_time` in seconds."""
    rounds = newest_rounds(broker_id, at_ms)
    if not rounds:
        return {}
    if any(row.failed for row in rounds):
        return {"probe_failed": 1.0}
    return {"probe_failed": 0.0, "probe_time": max(row.took_ms for row in rounds) / 1000}
