"""Out-of-phase statistics never look like loss, even while the broker discards other queues' messages."""

from dataclasses import replace

import msgspec
import numpy as np
import pytest

from brokers.metrics.exits.losses import find_losses
from brokers.metrics.exits.readings import extract_reading
from brokers.metrics.exits.routes import build_exit_routes
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import DISCARDED, Kind
from brokers.registry.slots import KnownObject
from brokers.status.loss_evidence import bound_losses
from tests.brokers.findings.worked_queue import Workload, iter_polls

pytestmark = pytest.mark.slow

_HEALTHY = {
    "steady": Workload(rate=20),
    "quiet": Workload(rate=0.1),
    "bursts": Workload(burst_every_s=10, rate=5, speed=8),
    "rare bursts": Workload(burst_every_s=97, rate=5, speed=20),
    "falling behind": Workload(rate=10, speed=5),
    "draining": Workload(backlog=3000, speed=12),
    "restarts": Workload(rate=8, speed=9, prefetch=250, restarts_at=(100, 250, 260), restart_s=40),
    "batched acks": Workload(ack_batch=50, prefetch=100),
    "automatic acks": Workload(auto_ack=True, rate=10),
    "requeues": Workload(lambda one: "requeue" if one.luck < 0.2 and one.attempts < 3 else "ack"),
    "crash loop": Workload(lambda one: "crash" if one.is_poison else "ack"),
    "hang": Workload(lambda _: "hold", fixed_s=400),
}


@pytest.mark.parametrize("name", _HEALTHY)
@pytest.mark.parametrize("discards_per_s", [np.nan, 0.05, 3])
def test_healthy_queue_is_never_blamed(name: str, discards_per_s: float) -> None:
    for seed in range(4):
        load = replace(_HEALTHY[name], target="", ttl_s=3600 * (seed // 2), log=[])
        details = enumerate(load.define_queues().items())
        queues = [KnownObject(slot, "v", one, msgspec.json.encode(detail), 0, None) for slot, (one, detail) in details]
        routes = build_exit_routes(queues)
        readings = []
        for second, columns in iter_polls(load, 440, seed):
            table = Table(np.arange(len(queues), dtype=np.uint32), columns)
            totals = {
                counter: np.floor(discards_per_s * second) * (queue_type == "classic")
                for (_, queue_type), counter in DISCARDED.items()
            }
            readings.append(replace(extract_reading(Snapshot(1000 * second, {Kind.QUEUE: table})), totals=totals))
            if second % 20 == 0:
                blamed = {
                    key: loss.totals[-1] for key, loss in find_losses(readings, routes, bound_losses).by_queue.items()
                }
                assert not blamed, (seed, second, blamed)
