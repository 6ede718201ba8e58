"""The background job that runs a load test and stores the client and broker metrics."""

import math
from collections import defaultdict
from contextlib import closing
from dataclasses import asdict

from brokers.cluster.probe.load import processes
from brokers.cluster.probe.load.runs import INTERRUPTED, LoadTestRun
from brokers.cluster.probe.load.settings import MAX_LENGTH, MAX_LENGTH_BYTES, LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters
from brokers.core import clock
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.metrics.read import read_metrics
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import get_amqp_address, get_http_clients
from brokers.registry.models import Broker

# Don't start a load test long after it was requested, when nobody expects the load.
_BEGINS_WITHIN_MS = 60_000
_BROKER_EVERY_S = 3


def run_load_test(running: RunningJob) -> None:
    """Run a load test. Raises JobFailedError if it fails or was interrupted, because a test can't be resumed."""
    job = running.job
    if job.interruptions or running.progress:
        raise JobFailedError(INTERRUPTED)
    if clock.now_ms() - job.created_ms > _BEGINS_WITHIN_MS:
        raise JobFailedError("No worker became available within a minute, so nothing was sent.")
    if job.broker is None:
        raise JobFailedError("The broker was removed.")
    try:
        _run_test_and_record_metrics(running, job.broker, LoadTestRun(job).settings)
    except processes.LoadError as error:
        raise JobFailedError(str(error)) from error
    except BrokerError as error:
        raise JobFailedError(f"{error.detail} {error.remedy}") from error


def _run_test_and_record_metrics(running: RunningJob, broker: Broker, load: LoadTestSettings) -> None:
    url = get_amqp_address(broker, load.vhost).url
    total, seconds, began_ms = ClientCounters(), [], 0
    with closing(processes.generate_load(get_http_clients(broker).endpoint, url, load)) as tallies:
        for elapsed_s, tally in enumerate(tallies, 1):
            began_ms = began_ms or clock.now_ms() - 1000
            total.add(tally)
            seconds.append(asdict(tally.compute_metrics(1, with_confirms=bool(load.window))))
            figures = asdict(total.compute_metrics(elapsed_s, with_confirms=bool(load.window)))
            if elapsed_s % _BROKER_EVERY_S == 0 or elapsed_s == load.seconds or total.blocked:
                running.progress["broker"] = _read_broker_metrics_since(broker, began_ms)
            running.save_progress(
                counts={"elapsed_s": elapsed_s, "total": figures, "blocked": total.blocked},
                progress={"seconds": seconds},
            )
            running.raise_if_stop_requested()
            if total.blocked:
                # An alarm blocks every publisher, and deleting the test's queue can clear it.
                break
    running.detail = summarize_load_test(total, load)


def summarize_load_test(total: ClientCounters, load: LoadTestSettings) -> str:
    """Return a summary of a load test that says what happened to every sent message."""
    received = total.deliveries.total()
    parts = [f"Sent {total.sent:,} messages and received {received:,}."]
    if total.blocked:
        parts.append("A broker alarm ended the test.")
    if total.nacked:
        parts.append(f"The broker rejected {total.nacked:,}.")
    if (rest := total.sent - received - total.nacked) > 0:
        # Without confirms, a message that the full queue rejected looks like one that is still queued.
        maybe_full = not load.window and (rest > MAX_LENGTH or rest * load.size > MAX_LENGTH_BYTES)
        state = "still in flight" if load.consumers else "still queued"
        ending = ", or had been rejected by the full queue." if maybe_full else "."
        parts.append(f"{rest:,} {'was' if rest == 1 else 'were'} {state} when the test ended{ending}")
    return " ".join(parts)


def _read_broker_metrics_since(broker: Broker, began_ms: int) -> list[dict[str, float]]:
    """Return the metrics at full resolution. The load test keeps a copy, because the history is later downsampled."""
    nodes = list(broker.objects_seen.filter(kind=Kind.NODE, gone_ms=None).values_list("slot", flat=True))
    sources = (
        (Kind.BROKER, [0], ["publish_rate", "deliver_rate", "ready", "unacked"]),
        (Kind.NODE, nodes, ["memory_used"]),
    )
    samples: defaultdict[int, dict[str, float]] = defaultdict(dict)
    end_ms = clock.now_ms()
    for kind, slots, names in sources:
        series = read_metrics(broker.pk, kind, slots, names, began_ms, end_ms, step_ms=1000)
        for name in names:
            for at_ms, value in zip(series.times_ms.tolist(), series.values[name].tolist(), strict=True):
                samples[at_ms] |= {name: round(value, 1)} if math.isfinite(value) else {}
    return [{"second": (at_ms - began_ms) / 1000, **samples[at_ms]} for at_ms in sorted(samples)]
