"""Does a plan's calls: the nodes side by side, so that one that is dead delays nobody for longer than the deadline."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from brokers.collect.answers import figures
from brokers.collect.answers.costs import CallMeasure
from brokers.collect.answers.families import DETAILED_NAMES, PLAIN_NAMES
from brokers.collect.answers.types import NodeReport, Samples, Scrape
from brokers.collect.asking.calls import AskingJob, run_all, too_slow
from brokers.collect.claims import TICK_DEADLINE_S
from brokers.collect.pacing.plan import PollPlan
from brokers.collect.pacing.poll_schedule import Tier
from brokers.collect.pacing.reasons import EXCHANGES, NODES, OVERVIEW, QUEUES, VHOSTS
from brokers.leases import now_ms
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnauthorisedError
from brokers.rabbitmq.http import Client
from brokers.rabbitmq.management import Management, Measure
from brokers.rabbitmq.prometheus import Prometheus
from brokers.registry.connections import Clients

# What is asked behind depth, and lists of the management API, are waited for this long.
SLOW_DEADLINE_S = 20.0
_COLUMNS = (
    "name,vhost,messages,messages_ready,messages_unacknowledged,consumers,consumer_capacity,message_bytes,memory,"
    "message_stats.publish,message_stats.deliver_get,message_stats.ack,message_stats.redeliver"
)
_RATE_COLUMNS = "name,vhost,message_stats.publish,message_stats.deliver_get,message_stats.ack,message_stats.redeliver"


# What a node is asked in jobs of their own, behind depth: an answer that is long must not cost the tick its depth.
_BEHIND = (Tier.CONSUMERS, Tier.DETAILS, Tier.CHANNELS)


def scrape(
    clients: Clients,
    chosen: PollPlan,
    due: Collection[Tier] | None = None,
    takes_longer: Callable[[], None] = lambda: None,
) -> Scrape:
    """Ask what the plan says in the tiers that are due; None: in all.

    `takes_longer` is called where answers are still awaited after `TICK_DEADLINE_S`, which may last `SLOW_DEADLINE_S`.

    Raises BrokerError where nothing of use came: the sign-in was refused, or no source of depth answered.
    """
    now = frozenset(chosen.tiers if due is None else (*due, Tier.DEPTH))
    ends = time.monotonic() + SLOW_DEADLINE_S
    api_jobs = _management_jobs(clients, chosen, now, ends)
    nodes = {
        name: AskingJob("Prometheus", name, _ask_depth(clients, chosen, name, address))
        for name, address in chosen.prometheus.items()
    }
    counting = {
        name: AskingJob("Prometheus", name, _ask_counters(clients, chosen, nodes[name], address, ends))
        for name, address in chosen.prometheus.items()
        if Tier.COUNTERS in now
    }
    behind = {
        name: AskingJob(
            "Prometheus", name, _ask_behind(clients, chosen, (nodes[name], counting.get(name)), address, now, ends)
        )
        for name, address in chosen.prometheus.items()
        if _behind(chosen, now)
    }
    later: list[tuple[AskingJob[Any], tuple[Tier, ...]]] = [(job, (Tier.COUNTERS,)) for job in counting.values()]
    later += [(job, tuple(_behind(chosen, now))) for job in behind.values()]
    jobs: list[AskingJob[Any]] = [*api_jobs.values(), *nodes.values(), *counting.values(), *behind.values()]
    of_nodes = [*nodes.values(), *(job for job, _ in later)]
    run_all(jobs, (TICK_DEADLINE_S, SLOW_DEADLINE_S), takes_longer, lambda: _only_dead_left(api_jobs, of_nodes))
    measures = tuple(measure for job in jobs for measure in job.measures) + _unended(api_jobs, nodes, later)
    try:
        _refuse_useless(clients, chosen, api_jobs, nodes)
    except BrokerError as error:
        error.measures = measures  # type: ignore[attr-defined]
        raise
    listed = figures.node_reports(_answer(api_jobs, NODES))
    running = _expected(chosen, nodes, listed)
    answered = {name: job.answer for name, job in nodes.items() if job.answer is not None}
    counts = {name: counting[name].answer for name in answered if name in counting and counting[name].done.is_set()}
    # The moment is that of depth: a long answer behind it may come seconds later.
    depth_jobs: list[AskingJob[Any]] = (
        [*nodes.values(), *counting.values()] if chosen.prometheus else list(api_jobs.values())
    )
    return Scrape(
        at_ms=max((job.ended_ms for job in depth_jobs if job.answer is not None), default=now_ms()),
        nodes=listed,
        exposed={name: depths | (counts.get(name) or {}) | _more(behind.get(name)) for name, depths in answered.items()}
        if chosen.prometheus
        else None,
        silent=tuple(sorted(running - answered.keys())),
        unanswered={name: _why_silent(name, nodes.get(name)) for name in running - answered.keys()},
        partial=bool(chosen.unexposed),
        queues=figures.of_queues(_answer(api_jobs, QUEUES), counted=chosen.reading.counted),
        exchanges=figures.of_exchanges(_answer(api_jobs, EXCHANGES), counted=chosen.reading.counted),
        vhosts=figures.of_vhosts(_answer(api_jobs, VHOSTS), counted=chosen.reading.counted),
        overview=figures.of_overview(_answer(api_jobs, OVERVIEW), counted=chosen.reading.counted),
        asked_counters=Tier.COUNTERS in now
        and (not chosen.prometheus or all(counts.get(name) is not None for name in answered)),
        untold=_untold(clients, api_jobs),
        measures=measures,
        cpu_s=sum(job.cpu_s for job in jobs),
    )


def _expected(
    chosen: PollPlan, nodes: Mapping[str, AskingJob[dict[str, Samples]]], listed: tuple[NodeReport, ...] | None
) -> set[str]:
    """Return the nodes whose Prometheus should have answered: those that run, and did not start just now."""
    if not chosen.prometheus:
        return set()
    if listed is None:
        return set(nodes)
    running = {node.name for node in listed if node.running is not False and node.name not in chosen.unexposed}
    starting = {node.name for node in listed if node.just_started}
    refused = {name for name, job in nodes.items() if job.error is not None and job.error.kind is ErrorKind.REFUSED}
    return running - (starting & refused)


def _why_silent(node: str, job: AskingJob[dict[str, Samples]] | None) -> str:
    if job is None:
        return f"The Prometheus URL for {node} is unknown."
    return job.error.sentence if job.error is not None else f"The Prometheus endpoint on {node} timed out."


def _unended(
    api_jobs: Mapping[str, AskingJob[Any]],
    nodes: Mapping[str, AskingJob[Any]],
    later: Sequence[tuple[AskingJob[Any], tuple[Tier, ...]]],
) -> tuple[CallMeasure, ...]:
    """Return what cost that had not ended at the deadline: at least until then the node was busy."""
    late = [(job.what, "", job.tier) for job in api_jobs.values() if not job.done.is_set()]
    late += [
        (f"/metrics/detailed ({tier})", job.node, str(tier))
        for job, tiers in later
        if not job.done.is_set() and nodes[job.node].answer is not None
        for tier in tiers
    ]
    sentence = f"Timed out after {SLOW_DEADLINE_S:g} s."
    kind = str(ErrorKind.TOO_SLOW)
    return tuple(
        CallMeasure(what, node, SLOW_DEADLINE_S, error=sentence, tier=tier, kind=kind) for what, node, tier in late
    )


def _more(job: AskingJob[dict[str, Samples]] | None) -> dict[str, Samples]:
    return job.answer if job is not None and job.done.is_set() and job.answer is not None else {}


def _management_jobs(
    clients: Clients, chosen: PollPlan, due: Collection[Tier], ends: float
) -> dict[str, AskingJob[Any]]:
    columns = _RATE_COLUMNS if chosen.prometheus and not chosen.unexposed else _COLUMNS
    calls: dict[str, tuple[Tier | None, Callable[[Management], object]]] = {
        NODES: (Tier.DEPTH if chosen.nodes else None, Management.nodes),
        OVERVIEW: (chosen.overview, Management.overview),
        VHOSTS: (chosen.vhosts, Management.vhosts),
        QUEUES: (chosen.queues, lambda api: api.queues(columns=columns)),
        EXCHANGES: (chosen.exchanges, Management.exchanges),
    }
    return {
        what: AskingJob(what, "", _ask_management(clients, _client(clients, what), call, tier, ends), tier=str(tier))
        for what, (tier, call) in calls.items()
        if tier is not None and tier in due
    }


def _client(clients: Clients, what: str) -> Client:
    return clients.patient if what in {QUEUES, EXCHANGES} else clients.management


def _ask_management(
    clients: Clients, client: Client, call: Callable[[Management], object], tier: Tier, ends: float
) -> Callable[[list[CallMeasure]], object]:
    def ask(taken: list[CallMeasure]) -> object:
        return call(
            Management(clients.endpoint, client=client, measured=_adding(taken, "", tier, clients.endpoint, ends))
        )

    return ask


def _adding(
    taken: list[CallMeasure], node: str, tier: Tier, endpoint: Endpoint, ends: float
) -> Callable[[Measure], None]:
    """Return what notes each call's cost. Past the tick's end it raises: nobody waits for the next call any more."""

    def measured(cost: Measure) -> None:
        taken.append(CallMeasure(cost.what, node, cost.seconds, cost.bytes, cost.wire_bytes, tier=str(tier)))
        if time.monotonic() > ends:
            raise too_slow(cost.what.partition("?")[0], endpoint.address, sum(call.seconds for call in taken))

    return measured


def _only_dead_left(api_jobs: Mapping[str, AskingJob[Any]], of_nodes: Sequence[AskingJob[Any]]) -> bool:
    """Tell whether all that is not done yet are nodes that the management API says are down or gone."""
    listed = _answer(api_jobs, NODES)
    if listed is None or not all(job.done.is_set() for job in api_jobs.values()):
        return False
    # One that is in the list no more was taken out of the cluster.
    running = {node.name for node in listed if node.running is not False}
    return all(job.done.is_set() or job.node not in running for job in of_nodes)


def _refuse_useless(
    clients: Clients,
    chosen: PollPlan,
    api_jobs: Mapping[str, AskingJob[Any]],
    nodes: Mapping[str, AskingJob[Any]],
) -> None:
    for job in api_jobs.values():
        if isinstance(job.error, UnauthorisedError):
            raise job.error
    where = clients.endpoint.address
    if chosen.prometheus:
        if any(job.answer is not None for job in nodes.values()):
            return
        listed = _answer(api_jobs, NODES)
        if listed is not None and not nodes.keys() & {node.name for node in listed}:
            return  # another cluster answers: whoever asked knows what that means
        # Management first: it is the address that a person entered.
        source = [*([api_jobs[NODES]] if listed is None and NODES in api_jobs else []), *nodes.values()]
    else:
        source = [api_jobs[what] for what in (QUEUES, OVERVIEW, NODES) if what in api_jobs]
        if not source or any(job.answer is not None for job in source):
            return
    for job in source:
        if job.error is not None:
            raise job.error
    raise too_slow(source[0].what, where, SLOW_DEADLINE_S)


def _untold(clients: Clients, api_jobs: Mapping[str, AskingJob[Any]]) -> dict[str, BrokerError]:
    """Return why each call of the management API that brought nothing did not."""
    return {
        path: job.error or too_slow(path, clients.endpoint.address, SLOW_DEADLINE_S)
        for path, job in api_jobs.items()
        if job.answer is None or not job.done.is_set()
    }


def _answer(api_jobs: Mapping[str, AskingJob[Any]], what: str) -> Any:
    job = api_jobs.get(what)
    return job.answer if job is not None and job.done.is_set() else None


def _behind(chosen: PollPlan, due: Collection[Tier]) -> list[Tier]:
    """Return the tiers that are asked behind the others. Details have the consumers with them."""
    tiers = [tier for tier in _BEHIND if tier in due and chosen.families.get(tier)]
    return [tier for tier in tiers if tier is not Tier.CONSUMERS or Tier.DETAILS not in tiers]


def _ask_depth(
    clients: Clients, chosen: PollPlan, node: str, address: str
) -> Callable[[list[CallMeasure]], dict[str, Samples]]:
    def ask(taken: list[CallMeasure]) -> dict[str, Samples]:
        depth = _endpoint(clients, clients.prometheus, address, node, taken, Tier.DEPTH, chosen)
        return depth.detailed(chosen.families[Tier.DEPTH], DETAILED_NAMES)

    return ask


def _ask_counters(
    clients: Clients, chosen: PollPlan, front: AskingJob[dict[str, Samples]], address: str, ends: float
) -> Callable[[list[CallMeasure]], dict[str, Samples] | None]:
    """Ask what a node counted once its depth is told; None where it does not report."""

    def ask(taken: list[CallMeasure]) -> dict[str, Samples] | None:
        if not _has_depth(front, ends):
            return None
        counting = _endpoint(clients, clients.patient_prometheus, address, front.node, taken, Tier.COUNTERS, chosen)
        families = chosen.families.get(Tier.COUNTERS, ())

        def all_of_it() -> dict[str, Samples]:
            plain = counting.plain(PLAIN_NAMES)
            return plain | (counting.detailed(families, DETAILED_NAMES) if families else {})

        return _or_noted(all_of_it, taken, "/metrics", front.node, Tier.COUNTERS)

    return ask


def _ask_behind(
    clients: Clients,
    chosen: PollPlan,
    before: tuple[AskingJob[dict[str, Samples]], AskingJob[dict[str, Samples] | None] | None],
    address: str,
    due: Collection[Tier],
    ends: float,
) -> Callable[[list[CallMeasure]], dict[str, Samples]]:
    """Ask a node's slower tiers once the others are answered; one that brings nothing costs only itself."""
    front, counting = before

    def ask(taken: list[CallMeasure]) -> dict[str, Samples]:
        samples: dict[str, Samples] = {}
        if not _has_depth(front, ends):
            return samples
        if counting is not None:
            counting.done.wait(max(0.0, ends - time.monotonic()))
        for tier in _behind(chosen, due):
            if time.monotonic() > ends:
                break  # nobody waits for it any more: the broker is spared
            endpoint = _endpoint(clients, clients.patient_prometheus, address, front.node, taken, tier, chosen)
            families = chosen.families[tier]
            what = f"/metrics/detailed ({tier})"
            samples |= (
                _or_noted(partial(endpoint.detailed, families, DETAILED_NAMES), taken, what, front.node, tier) or {}
            )
        return samples

    return ask


def _has_depth(front: AskingJob[dict[str, Samples]], ends: float) -> bool:
    """Wait for a node's depth, and tell whether it came."""
    front.done.wait(min(TICK_DEADLINE_S, max(0.0, ends - time.monotonic())))
    return front.answer is not None


def _or_noted(
    call: Callable[[], dict[str, Samples]], taken: list[CallMeasure], what: str, node: str, tier: Tier
) -> dict[str, Samples] | None:
    """Return what a call brings, None where it failed: why stands in its measure."""
    began, before = time.perf_counter(), len(taken)
    try:
        return call()
    except BrokerError as error:
        took = time.perf_counter() - began - sum(measure.seconds for measure in taken[before:])
        taken.append(
            CallMeasure(what, node, max(0.0, took), error=error.sentence, tier=str(tier), kind=str(error.kind))
        )
        return None


def _endpoint(
    clients: Clients, client: Client, address: str, node: str, taken: list[CallMeasure], tier: Tier, chosen: PollPlan
) -> Prometheus:
    measured = _adding(taken, node, tier, clients.endpoint, math.inf)
    return Prometheus(
        client, address, node=node, home=chosen.home, measured=measured, packed=chosen.packed, bodies=clients.bodies
    )
