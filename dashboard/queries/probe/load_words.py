"""A load test in words: what it will do, its settings and results, and what limits them. Pure."""

from __future__ import annotations

from brokers.probe.load.runs import LoadRun
from brokers.probe.load.settings import MAX_LENGTH, MAX_LENGTH_BYTES, Load
from dashboard import formats
from dashboard.queries.probe.page import milliseconds

UNKNOWN = "unknown"
_BUSY_CPU, _REACHED = 0.8, 0.95
_RESULTS = ("Sent", "Received", "Median", "p95", "p99", "Confirm p99", "Client CPU")


def announcement(load: Load) -> str:
    """Say what a load test will do."""
    pace = f"at a total of {load.rate * load.producers:,}/s" if load.rate else "as fast as possible"
    return (
        f"{_counted(load.producers, 'producer')} will publish {formats.size(load.size)} messages {pace} for "
        f"{load.seconds} s, with {_counted(load.consumers, 'consumer')}. The test uses a temporary {load.queue_type} "
        f"queue in vhost {load.vhost}, limited to {MAX_LENGTH:,} messages or {formats.size(MAX_LENGTH_BYTES)}."
    )


def outline(load: Load) -> str:
    """Name the main settings in one line."""
    clients = f"{_counted(load.producers, 'producer')}, {_counted(load.consumers, 'consumer')}"
    return f"{load.queue_type}, {clients}, {formats.size(load.size)}"


def settings(load: Load) -> dict[str, str]:
    """Return all settings by their labels."""
    return {
        "Vhost": load.vhost,
        "Queue type": load.queue_type,
        "Producers": str(load.producers),
        "Consumers": str(load.consumers),
        "Rate": f"{load.rate:,}/s per producer" if load.rate else "no limit",
        "Messages": f"{formats.size(load.size)}, {'persistent' if load.is_persistent else 'transient'}",
        "Confirms": f"up to {load.window:,} unconfirmed" if load.window else "off",
        "Acknowledgments": "automatic" if load.auto_ack else "manual",
        "Prefetch": f"{load.prefetch:,}" if load.prefetch and not load.auto_ack else "no limit",
        "Duration": f"{load.seconds} s",
    }


def results(run: LoadRun) -> dict[str, str]:
    """Return the figures of the whole run by their labels."""
    total = run.total
    if total is None:
        return dict.fromkeys(_RESULTS, UNKNOWN)
    rates = [f"{formats.rate(count / run.elapsed_s)}/s" for count in (total.sent, total.received)]
    latencies = [
        UNKNOWN if ms is None else milliseconds(ms)
        for ms in (total.p50_ms, total.p95_ms, total.p99_ms, total.confirm_p99_ms)
    ]
    return dict(zip(_RESULTS, (*rates, *latencies, formats.percent(total.client_cpu)), strict=True))


def warnings(run: LoadRun) -> list[str]:
    """Say what a reader must know before trusting the figures."""
    total, load, sentences = run.total, run.load, []
    if total is None:
        return []
    if run.blocked:
        sentences.append(f"The broker blocked the producers: {run.blocked}.")
    if total.nacked:
        sentences.append(f"The broker rejected {total.nacked:,} messages. The queue may have been full.")
    if total.sent < _REACHED * load.rate * load.producers * run.elapsed_s:
        sentences.append("The producers missed the target rate. Latency excludes the time they waited to publish.")
    if load.consumers and total.received + load.producers < _REACHED * total.sent:
        sentences.append(f"{total.sent - total.received:,} messages were not received and are excluded from latency.")
    if total.client_cpu >= _BUSY_CPU:
        cpu = formats.percent(total.client_cpu)
        sentences.append(f"A client used {cpu} of a core and may be the bottleneck. Add producers and consumers.")
    return sentences


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
