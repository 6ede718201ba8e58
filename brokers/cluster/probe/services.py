"""Probes a broker's nodes, on demand or every minute, and stores the results."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, replace

from brokers.cluster.probe import flow
from brokers.cluster.probe.due_check import EVERY_MS, find_due_probe_schedules
from brokers.cluster.probe.listeners import find_listeners_to_probe
from brokers.cluster.probe.models import ProbePlan, ProbeRound
from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.jobs.periodic.parts import record_skip
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

KEEPS_MS = 30 * DAY_MS
# The number of nodes probed concurrently.
_AT_ONCE = 8


@dataclass(frozen=True, slots=True)
class ProbeSettings:
    """The settings of a probe. If `tls` is true, the probe connects only to TLS listeners."""

    vhost: str
    queue_type: str
    protocol: str = flow.PROTOCOLS[0]
    tls: bool = False


def probe_broker(broker: Broker, request: ProbeSettings, *, manual: bool = False) -> list[ProbeRound]:
    """Send a test message through each node, then store and return the results.

    If the broker's listeners can't be fetched, a single failed result is stored instead.
    """
    at_ms = clock.now_ms()
    try:
        addresses, down = find_listeners_to_probe(broker, request.vhost, tls=request.tls)
    except BrokerError as error:
        result = _build_connection_failure_result(error.detail, error.remedy)
        result = replace(result, not_set_up=flow.is_setup_error(error))
        rows = [_build_probe_result_row(broker, at_ms, request, "", result)]
    else:
        remedy = "Start the node or check its network connection. Check its log for the cause."
        rows = []
        for node in down:
            result = _build_connection_failure_result(f"The cluster reports {node} as down.", remedy)
            rows.append(_build_probe_result_row(broker, at_ms, request, node, result))
        with ThreadPoolExecutor(_AT_ONCE, thread_name_prefix="probe") as pool:
            rounds = pool.map(lambda address: flow.run_probe(address, request.queue_type, request.protocol), addresses)
        for address, result in zip(addresses, rounds, strict=True):
            used = replace(request, tls=address.tls is not None)
            rows.append(_build_probe_result_row(broker, at_ms, used, address.host_and_port, result))
    for row in rows:
        row.manual = manual
    # Insert all rows together, so that a poll never sees only the nodes that passed.
    return ProbeRound.objects.bulk_create(rows)


def schedule_probe(broker: Broker, request: ProbeSettings) -> None:
    """Start probing a broker every minute."""
    ProbePlan.objects.update_or_create(broker=broker, defaults={**asdict(request), "due_ms": clock.now_ms()})


def unschedule_probe(broker: Broker) -> bool:
    """Stop probing a broker automatically. Return whether a schedule existed."""
    return bool(ProbePlan.objects.filter(broker=broker).delete()[0])


def run_scheduled_probe(broker_id: int) -> None:
    now = clock.now_ms()
    due = find_due_probe_schedules(now).filter(broker=broker_id)
    planned = due.select_related("broker").first()
    if planned is None or not due.update(due_ms=now + EVERY_MS):
        record_skip()
        return
    probe_broker(planned.broker, ProbeSettings(planned.vhost, planned.queue_type, planned.protocol, planned.tls))


def delete_old_probe_results() -> int:
    return delete_in_batches(
        ProbeRound.objects.filter(broker__in=Broker.objects.all(), at_ms__lt=clock.now_ms() - KEEPS_MS)
    )


def _build_connection_failure_result(detail: str, remedy: str) -> flow.Round:
    return flow.Round((), 0.0, flow.Step.CONNECT, detail, remedy)


def _build_probe_result_row(
    broker: Broker, at_ms: int, request: ProbeSettings, address: str, result: flow.Round
) -> ProbeRound:
    return ProbeRound(
        broker=broker,
        at_ms=at_ms,
        **asdict(request),
        address=address[:300],
        steps=[[step.step.value, round(step.began_ms, 3), round(step.took_ms, 3)] for step in result.steps],
        took_ms=result.took_ms,
        failed=result.failed or "",
        detail=result.detail,
        remedy=result.remedy,
        not_set_up=result.not_set_up,
    )
