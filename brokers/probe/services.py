"""Probing a broker: each of its nodes, now or every minute, and what is kept of that."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, replace
from threading import Thread

from django.db import connections

from brokers.batch_delete import DAY_MS, delete
from brokers.leases import now_ms
from brokers.probe import flow
from brokers.probe.due_check import EVERY_MS, due
from brokers.probe.listeners import listeners
from brokers.probe.models import ProbePlan, ProbeRound
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

KEEPS_MS = 30 * DAY_MS
# Nodes that are probed at once.
_AT_ONCE = 8


@dataclass(frozen=True, slots=True)
class Probe:
    """What is probed. With `tls` it takes the TLS listeners; without, those that Warren uses for messages."""

    vhost: str
    queue_type: str
    protocol: str = flow.PROTOCOLS[0]
    tls: bool = False


def probe(broker: Broker, request: Probe) -> list[ProbeRound]:
    """Send a message through each node, keep how that went, and return it. That it can't be asked is kept too."""
    at_ms = now_ms()
    try:
        addresses, down = listeners(broker, request.vhost, tls=request.tls)
    except BrokerError as error:
        result = replace(_unreached(error.sentence, error.remedy), not_set_up=flow.is_setup_error(error))
        rows = [_row(broker, at_ms, request, "", result)]
    else:
        remedy = "Start the node or check its network connection. Check its log for the cause."
        rows = [
            _row(broker, at_ms, request, node, _unreached(f"The cluster reports {node} as down.", remedy))
            for node in down
        ]
        with ThreadPoolExecutor(_AT_ONCE, thread_name_prefix="probe") as pool:
            rounds = pool.map(
                lambda address: flow.run(address, request.queue_type, protocol=request.protocol), addresses
            )
        rows += [
            _row(broker, at_ms, replace(request, tls=address.tls is not None), address.where, result)
            for address, result in zip(addresses, rounds, strict=True)
        ]
    # At once, so that no poll sees only the nodes that passed.
    return ProbeRound.objects.bulk_create(rows)


def plan(broker: Broker, request: Probe) -> None:
    """Probe a broker every minute from now on."""
    ProbePlan.objects.update_or_create(broker=broker, defaults={**asdict(request), "due_ms": now_ms()})


def unplan(broker: Broker) -> bool:
    """Probe a broker no more by itself; tell whether it was."""
    return bool(ProbePlan.objects.filter(broker=broker).delete()[0])


def probe_due() -> list[Thread]:
    """Begin to probe the brokers whose minute has come.

    Each has a thread of its own: a broker that hangs must not hold up the worker, which also sends notifications.
    """
    now, threads = now_ms(), []
    for planned in due(now).select_related("broker"):
        # One of several workers takes it.
        if ProbePlan.objects.filter(pk=planned.pk, due_ms=planned.due_ms).update(due_ms=now + EVERY_MS):
            threads.append(Thread(target=_probe_as_planned, args=(planned,), name="canary", daemon=True))
            threads[-1].start()
    return threads


def _probe_as_planned(planned: ProbePlan) -> None:
    try:
        probe(planned.broker, Probe(planned.vhost, planned.queue_type, planned.protocol, planned.tls))
    finally:
        connections.close_all()


def tidy() -> int:
    """Delete old rounds."""
    return delete(ProbeRound.objects.filter(at_ms__lt=now_ms() - KEEPS_MS))


def _unreached(sentence: str, remedy: str) -> flow.Round:
    return flow.Round((), 0.0, flow.Step.CONNECT, sentence, remedy)


def _row(broker: Broker, at_ms: int, request: Probe, address: str, result: flow.Round) -> ProbeRound:
    return ProbeRound(
        broker=broker,
        at_ms=at_ms,
        **asdict(request),
        address=address[:300],
        steps=[[step.step.value, round(step.began_ms, 3), round(step.took_ms, 3)] for step in result.steps],
        took_ms=result.took_ms,
        failed=result.failed or "",
        sentence=result.sentence,
        remedy=result.remedy,
        not_set_up=result.not_set_up,
    )
