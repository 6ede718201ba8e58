"""Formats a load test's plan, settings, results and warnings as text."""

from brokers.cluster.probe.load.runs import LoadTestRun
from brokers.cluster.probe.load.settings import MAX_LENGTH, MAX_LENGTH_BYTES, LoadTestSettings
from brokers.core.text import formats
from brokers.core.text.wording import format_milliseconds
from brokers.core.units.plurals import format_count_with_noun

UNKNOWN = "unknown"
_BUSY_CPU, _REACHED = 0.8, 0.95
_RESULTS = ("Sent", "Received", "Median", "p95", "p99", "Confirm p99", "Client CPU")


def describe_planned_load_test(load: LoadTestSettings) -> str:
    pace = f"at a total of {load.rate * load.producers:,}/s" if load.rate else "as fast as possible"
    return (
        f"{format_count_with_noun(load.producers, 'producer')} will publish {formats.format_size(load.size)} "
        f"messages {pace} for "
        f"{load.seconds} s, with {format_count_with_noun(load.consumers, 'consumer')}. "
        f"The test uses a temporary {load.queue_type} "
        f"queue in vhost {load.vhost}, limited to {MAX_LENGTH:,} messages or {formats.format_size(MAX_LENGTH_BYTES)}."
    )


def summarize_load_test_settings(load: LoadTestSettings) -> str:
    """Return the main settings in one line."""
    clients = (
        f"{format_count_with_noun(load.producers, 'producer')}, {format_count_with_noun(load.consumers, 'consumer')}"
    )
    return f"{load.queue_type}, {clients}, {formats.format_size(load.size)}"


def format_load_test_settings(load: LoadTestSettings) -> dict[str, str]:
    """Return all settings as text, keyed by label."""
    return {
        "Vhost": load.vhost,
        "Queue type": load.queue_type,
        "Producers": str(load.producers),
        "Consumers": str(load.consumers),
        "Rate": f"{load.rate:,}/s per producer" if load.rate else "no limit",
        "Messages": f"{formats.format_size(load.size)}, {'persistent' if load.is_persistent else 'transient'}",
        "Confirms": f"up to {load.window:,} unconfirmed" if load.window else "off",
        "Acknowledgments": "automatic" if load.auto_ack else "manual",
        "Prefetch": f"{load.prefetch:,}" if load.prefetch and not load.auto_ack else "no limit",
        "Duration": f"{load.seconds} s",
    }


def format_load_test_results(run: LoadTestRun) -> dict[str, str]:
    """Return a load test's overall results as text, keyed by label."""
    total = run.total
    if total is None:
        return dict.fromkeys(_RESULTS, UNKNOWN)
    rates = [f"{formats.format_rate(count / run.elapsed_s)}/s" for count in (total.sent, total.received)]
    latencies = [
        UNKNOWN if ms is None else format_milliseconds(ms)
        for ms in (total.p50_ms, total.p95_ms, total.p99_ms, total.confirm_p99_ms)
    ]
    return dict(zip(_RESULTS, (*rates, *latencies, formats.format_percent(total.client_cpu)), strict=True))


def list_load_test_warnings(run: LoadTestRun) -> list[str]:
    """Return warnings about anything that may have distorted a load test's results."""
    total, load, details = run.total, run.settings, []
    if total is None:
        return []
    if run.blocked_reason:
        details.append(f"The broker blocked the producers: {run.blocked_reason}.")
    if total.nacked:
        details.append(f"The broker rejected {total.nacked:,} messages. The queue may have been full.")
    if total.sent < _REACHED * load.rate * load.producers * run.elapsed_s:
        details.append("The producers missed the target rate. Latency excludes the time they waited to publish.")
    if load.consumers and total.received + load.producers < _REACHED * total.sent:
        details.append(f"{total.sent - total.received:,} messages were not received and are excluded from latency.")
    if total.client_cpu >= _BUSY_CPU:
        cpu = formats.format_percent(total.client_cpu)
        details.append(f"A client used {cpu} of a core and may be the bottleneck. Add producers and consumers.")
    return details
