"""First step: find out what the broker can be asked, plan what to ask now, and ask."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.collect.answers.types import Scrape
from brokers.collect.asking import failover, same_cluster
from brokers.collect.asking.capabilities import LONGEST_S, CapabilityCheck, find
from brokers.collect.asking.scrape import SLOW_DEADLINE_S, scrape
from brokers.collect.claims import TICK_SPAN_MS
from brokers.collect.frame.labels import cache_of
from brokers.collect.pacing import reasons
from brokers.collect.pacing.last_readings import due_tiers
from brokers.collect.pacing.plan import PollPlan, plan
from brokers.collect.pacing.plan_words import explained
from brokers.collect.poll_context import PollContext
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import Clients
from brokers.registry.connections import http_clients as clients_of
from brokers.series.metrics import Kind


@dataclass(frozen=True, slots=True)
class Responses:
    """What was asked, and what came."""

    check: CapabilityCheck
    plan: PollPlan
    answers: Scrape


def ask(tick: PollContext) -> Responses:
    """Ask the broker; where the node that is asked does not answer, ask another one of its cluster at once.

    Raises BrokerError, SealedError and LostError.
    """
    failover.go_back(tick.broker, tick.hold, tick.began_ms)
    try:
        responses = _ask_node(tick)
    except BrokerError as error:
        if not _moved(tick, error):
            raise
        responses = _ask_node(tick)
    else:
        if _moved(tick, responses.answers.untold.get(reasons.NODES)):
            responses = _ask_node(tick)
    uptimes = {node.name: node.uptime_s * 1000 for node in responses.answers.nodes or ()}
    same_cluster.check(tick.broker, tick.broker.poll_state, uptimes, tick.began_ms)
    if uptimes and responses.plan.prometheus and not responses.plan.prometheus.keys() & uptimes.keys():
        # Other nodes have taken the place of those whose Prometheus is known.
        tick.broker.poll_state.capabilities = b""
        responses = _ask_node(tick)
    if reasons.NODES not in responses.answers.untold:
        failover.answered(tick.broker)
    return responses


def _moved(tick: PollContext, error: BrokerError | None) -> bool:
    """Go over to another node where an error says that this one is away; tell whether there is one."""
    state = tick.broker.poll_state
    silent = state.failures > 0 or f"{Kind.NODE}.running" in state.unknown
    if error is None or not failover.is_away(error, before=silent):
        return False
    return failover.moved(tick.broker, error, tick.hold, tick.began_ms)


def _ask_node(tick: PollContext) -> Responses:
    clients = clients_of(tick.broker)
    check = _find_out(tick, clients)
    cache_of(tick.broker.id).directory.refresh()
    chosen = _plan(tick, check, packed=not clients.local)
    # A long answer may take longer than a tick: it is waited for, and the ticks meanwhile are left out.
    answers = scrape(clients, chosen, tick.due, lambda: tick.hold(int(SLOW_DEADLINE_S * 1000) + 5000 - TICK_SPAN_MS))
    tick.calls += answers.measures
    tick.cpu_elsewhere_s += answers.cpu_s
    return Responses(check, chosen, answers)


def _find_out(tick: PollContext, clients: Clients) -> CapabilityCheck:
    """Return what the broker can be asked: as it is remembered, or asked anew where that is due."""
    asking_ms = int(LONGEST_S * 1000)
    tick.check = check = find(clients, tick.broker, tick.broker.poll_state, tick.began_ms, lambda: tick.hold(asking_ms))
    tick.calls += check.measures
    if check.measures:
        tick.hold()
    return check


def _plan(tick: PollContext, check: CapabilityCheck, *, packed: bool) -> PollPlan:
    """Choose what to ask, and note what of it is due."""
    channels = tick.last.channels
    chosen = plan(check.abilities, tick.objects, tick.interval_ms, tick.factor, channels=channels, packed=packed)
    tick.due = due_tiers(chosen, tick.last, tick.began_ms)
    # The page of the collector shows it, also where the broker does not answer.
    tick.plan = chosen = explained(chosen, check.abilities, streams=tick.streams)
    return chosen
