"""Hands over a scrape's queue depths before its slower requests have finished."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any

from brokers.polling.claims import POLL_DEADLINE_S
from brokers.polling.fetching.calls import FetchJob, RunningJobs
from brokers.polling.responses.management_metrics import build_node_reports
from brokers.polling.responses.types import Samples, Scrape

# The counters set the snapshot's timestamp. If they arrive within this time, the depths get the same one.
_COUNTERS_WAIT_S = 1.0


@dataclass(frozen=True, slots=True)
class DepthsFirst:
    """Calls `publish` with the depths if other requests are still running after `patience_s`."""

    publish: Callable[[Scrape], None]
    patience_s: float

    def wait_and_publish(
        self,
        running: RunningJobs,
        node_list: FetchJob[Any],
        depths: Mapping[str, FetchJob[dict[str, Samples]]],
        counters: Collection[FetchJob[Any]],
    ) -> None:
        if not running.wait(POLL_DEADLINE_S, only=[node_list, *depths.values()]):
            return
        # The caller must renew its claim at the deadline.
        running.wait(min(POLL_DEADLINE_S, running.elapsed_s + _COUNTERS_WAIT_S), only=counters)
        is_finished = running.wait(min(POLL_DEADLINE_S, running.elapsed_s + self.patience_s))
        exposed = {node: job.answer for node, job in depths.items() if job.answer is not None}
        if exposed and not is_finished:
            at_ms = max(job.ended_ms for job in (*depths.values(), *counters) if job.answer is not None)
            self.publish(Scrape(at_ms, build_node_reports(node_list.answer), exposed, asked_counters=False))
