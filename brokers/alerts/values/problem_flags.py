"""Exposes current problems, such as network partitions, as alert metrics with the value 0 or 1.

No history is stored for these metrics. Detection computes them, and `PROBLEM_FLAGS_READER` names its function,
because detection is a higher layer.
"""

import numpy as np
from django.conf import settings
from django.utils.module_loading import import_string
from numpy.typing import NDArray

from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind

# Display names, keyed by (kind, metric).
PROBLEMS = {
    (Kind.QUEUE, "losing_messages"): "Full and losing messages",
    (Kind.QUEUE, "down"): "Queue down or without quorum",
    (Kind.BROKER, "partitioned"): "Network partition",
    (Kind.BROKER, "address_unreachable"): "Management URL unreachable",
    (Kind.BROKER, "prometheus_unusable"): "Prometheus endpoint unusable",
    (Kind.BROKER, "vhosts_closed"): "Unreadable vhosts",
}


def compute_problem_flags(
    snapshot: LatestSnapshot, kind: Kind, name: str, slots: NDArray[np.uint32]
) -> NDArray[np.float64]:
    """Return 1 for each object that currently has the named problem, 0 if not, and NaN if unknown."""
    flags: NDArray[np.float64] = import_string(settings.PROBLEM_FLAGS_READER)(snapshot, kind, name, slots)
    return flags
