"""Executes a poll plan. Nodes are scraped concurrently, so a dead node can't block the others."""

import math
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from brokers.core import clock
from brokers.polling.claims import POLL_DEADLINE_S
from brokers.polling.fetching.calls import FetchJob, RunningJobs, build_timeout_error
from brokers.polling.fetching.depths_first import DepthsFirst
from brokers.polling.pacing.plan import PollPlan
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.pacing.reasons import EXCHANGES, NODES, OVERVIEW, QUEUES, VHOSTS
from brokers.polling.responses import management_metrics
from brokers.polling.responses.costs import RequestCost
from brokers.polling.responses.families import DETAILED_NAMES, PLAIN_NAMES
from brokers.polling.responses.types import NodeReport, Samples, Scrape
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnauthorizedError
from brokers.rabbitmq.http.client import Client, RequestStats
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.prometheus.client import Prometheus
from brokers.registry.connections import BrokerClients

# The deadline for management API lists and for the requests that follow queue depths.
SLOW_DEADLINE_S = 20.0
_COUNTER_COLUMNS = ",".join(
    f"message_stats.{name}" for name in ("publish", "deliver_get", "deliver_no_ack", "get_no_ack", "ack", "redeliver")
)
_COLUMNS = (
    "name,vhost,messages,messages_ready,messages_unacknowledged,consumers,consumer_capacity,message_bytes,memory,"
    f"{_COUNTER_COLUMNS}"
)
_RATE_COLUMNS = f"name,vhost,{_COUNTER_COLUMNS}"


# These tiers are fetched in separate jobs after queue depths, so that a slow response can't delay the depths.
_BEHIND = (Tier.CONSUMERS, Tier.DETAILS, Tier.CHANNELS)


def scrape_broker(
    clients: BrokerClients,
    chosen: PollPlan,
    due: Collection[Tier] | None = None,
    takes_longer: Callable[[], None] = lambda: None,
    depths_first: DepthsFirst | None = None,
) -> Scrape:
    """Fetch the metric groups listed in `due` from the broker, or all groups if `due` is None.

    If the broker is slow, the `takes_longer` callback is called and the timeout is extended to `SLOW_DEADLINE_S`.
    Raises BrokerError if authentication fails or queue depths can't be fetched.
    """
    now = frozenset(chosen.tiers if due is None else (*due, Tier.DEPTH))
    ends = clock.monotonic() + SLOW_DEADLINE_S
    api_jobs = _build_management_api_jobs(clients, chosen, now, ends)
    nodes = {
        name: FetchJob("Prometheus", name, partial(_fetch_queue_depths, clients, chosen, name, address))
        for name, address in chosen.prometheus.items()
    }
    counting = {
        name: FetchJob("Prometheus", name, partial(_fetch_counters, clients, chosen, nodes[name], address, ends))
        for name, address in chosen.prometheus.items()
        if Tier.COUNTERS in now
    }
    behind = {
        name: FetchJob(
            "Prometheus",
            name,
            partial(_fetch_low_priority_metrics, clients, chosen, nodes[name], counting.get(name), address, now, ends),
        )
        for name, address in chosen.prometheus.items()
        if _list_low_priority_metric_groups(chosen, now)
    }
    later: list[tuple[FetchJob[Any], tuple[Tier, ...]]] = [(job, (Tier.COUNTERS,)) for job in counting.values()]
    later += [(job, tuple(_list_low_priority_metric_groups(chosen, now))) for job in behind.values()]
    jobs: list[FetchJob[Any]] = [*api_jobs.values(), *nodes.values(), *counting.values(), *behind.values()]
    of_nodes = [*nodes.values(), *(job for job, _ in later)]
    started = RunningJobs(jobs, lambda: _is_waiting_only_for_stopped_nodes(api_jobs, of_nodes))
    if depths_first and nodes and NODES in api_jobs:
        depths_first.wait_and_publish(started, api_jobs[NODES], nodes, counting.values())
    if not started.wait(POLL_DEADLINE_S):
        takes_longer()
        started.wait(SLOW_DEADLINE_S)
    measures = tuple(measure for job in jobs for measure in job.measures) + _build_stats_for_timed_out_requests(
        api_jobs, nodes, later
    )
    try:
        _raise_if_scrape_failed(clients, chosen, api_jobs, nodes)
    except BrokerError as error:
        error.measures = measures  # type: ignore[attr-defined]
        raise
    listed = management_metrics.build_node_reports(_get_job_response(api_jobs, NODES))
    running = _list_expected_nodes(chosen, nodes, listed)
    answered = {name: job.answer for name, job in nodes.items() if job.answer is not None}
    counts = {name: counting[name].answer for name in answered if name in counting and counting[name].done.is_set()}
    # Use the time of the depth responses, because slower responses may arrive seconds later.
    depth_jobs: list[FetchJob[Any]] = (
        [*nodes.values(), *counting.values()] if chosen.prometheus else list(api_jobs.values())
    )
    counted = chosen.reading.counted
    return Scrape(
        at_ms=max((job.ended_ms for job in depth_jobs if job.answer is not None), default=clock.now_ms()),
        nodes=listed,
        exposed={
            name: depths | (counts.get(name) or {}) | _get_samples_if_finished(behind.get(name))
            for name, depths in answered.items()
        }
        if chosen.prometheus
        else None,
        silent=tuple(sorted(running - answered.keys())),
        unanswered={name: _explain_unresponsive_node(name, nodes.get(name)) for name in running - answered.keys()},
        partial=bool(chosen.unexposed),
        queues=management_metrics.extract_queue_metrics(_get_job_response(api_jobs, QUEUES), counted=counted),
        exchanges=management_metrics.extract_exchange_metrics(_get_job_response(api_jobs, EXCHANGES), counted=counted),
        vhosts=management_metrics.extract_vhost_metrics(_get_job_response(api_jobs, VHOSTS), counted=counted),
        overview=management_metrics.extract_overview_metrics(_get_job_response(api_jobs, OVERVIEW), counted=counted),
        asked_counters=Tier.COUNTERS in now
        and (not chosen.prometheus or all(counts.get(name) is not None for name in answered)),
        untold=_collect_management_errors(clients, api_jobs),
        measures=measures,
        cpu_s=sum(job.cpu_s for job in jobs),
    )


def _list_expected_nodes(
    chosen: PollPlan, nodes: Mapping[str, FetchJob[dict[str, Samples]]], listed: tuple[NodeReport, ...] | None
) -> set[str]:
    """Return the running nodes that should have responded. A starting node may refuse the connection."""
    if not chosen.prometheus:
        return set()
    if listed is None:
        return set(nodes)
    running = {node.name for node in listed if node.running is not False and node.name not in chosen.unexposed}
    starting = {node.name for node in listed if node.has_just_started}
    refused = {name for name, job in nodes.items() if job.error is not None and job.error.kind is ErrorKind.REFUSED}
    return running - (starting & refused)


def _explain_unresponsive_node(node: str, job: FetchJob[dict[str, Samples]] | None) -> str:
    if job is None:
        return f"The Prometheus URL for {node} is unknown."
    return job.error.detail if job.error is not None else f"The Prometheus endpoint on {node} timed out."


def _build_stats_for_timed_out_requests(
    api_jobs: Mapping[str, FetchJob[Any]],
    nodes: Mapping[str, FetchJob[Any]],
    later: Sequence[tuple[FetchJob[Any], tuple[Tier, ...]]],
) -> tuple[RequestCost, ...]:
    """Return the statistics of each request that timed out, using the timeout as its duration."""
    late = [(job.what, "", job.tier) for job in api_jobs.values() if not job.done.is_set()]
    late += [
        (f"/metrics/detailed ({tier})", job.node, str(tier))
        for job, tiers in later
        if not job.done.is_set() and nodes[job.node].answer is not None
        for tier in tiers
    ]
    detail = f"Timed out after {SLOW_DEADLINE_S:g} s."
    kind = str(ErrorKind.TOO_SLOW)
    return tuple(
        RequestCost(what, node, SLOW_DEADLINE_S, error=detail, tier=tier, kind=kind) for what, node, tier in late
    )


def _get_samples_if_finished(job: FetchJob[dict[str, Samples]] | None) -> dict[str, Samples]:
    return job.answer if job is not None and job.done.is_set() and job.answer is not None else {}


def _build_management_api_jobs(
    clients: BrokerClients, chosen: PollPlan, due: Collection[Tier], ends: float
) -> dict[str, FetchJob[Any]]:
    columns = _RATE_COLUMNS if chosen.prometheus and not chosen.unexposed else _COLUMNS
    calls: dict[str, tuple[Tier | None, Callable[[Management], object]]] = {
        NODES: (Tier.DEPTH if chosen.nodes else None, Management.list_nodes),
        OVERVIEW: (chosen.overview, Management.fetch_overview),
        VHOSTS: (chosen.vhosts, Management.list_vhosts),
        QUEUES: (chosen.queues, lambda api: api.list_queues(columns=columns)),
        EXCHANGES: (chosen.exchanges, Management.list_exchanges),
    }
    return {
        what: FetchJob(what, "", partial(_call_management_api, clients, what, call, tier, ends), tier=str(tier))
        for what, (tier, call) in calls.items()
        if tier is not None and tier in due
    }


def _call_management_api(
    clients: BrokerClients,
    what: str,
    call: Callable[[Management], object],
    tier: Tier,
    ends: float,
    taken: list[RequestCost],
) -> object:
    client = clients.patient if what in {QUEUES, EXCHANGES} else clients.management
    measured = _build_request_stats_recorder(taken, "", tier, clients.endpoint, ends)
    return call(Management(clients.endpoint, client=client, measured=measured))


def _build_request_stats_recorder(
    taken: list[RequestCost], node: str, tier: Tier, endpoint: Endpoint, ends: float
) -> Callable[[RequestStats], None]:
    """Return a callback that records each request's cost. After `ends`, it raises a timeout to stop more requests."""

    def record_request_stats(cost: RequestStats) -> None:
        taken.append(RequestCost(cost.what, node, cost.seconds, cost.bytes, cost.wire_bytes, tier=str(tier)))
        if clock.monotonic() > ends:
            raise build_timeout_error(
                cost.what.partition("?")[0], endpoint.address, sum(call.seconds for call in taken)
            )

    return record_request_stats


def _is_waiting_only_for_stopped_nodes(
    api_jobs: Mapping[str, FetchJob[Any]], of_nodes: Sequence[FetchJob[Any]]
) -> bool:
    """Return whether all unfinished jobs are for nodes that are stopped or no longer in the cluster."""
    listed = _get_job_response(api_jobs, NODES)
    if listed is None or not all(job.done.is_set() for job in api_jobs.values()):
        return False
    # A node that is missing from the list was removed from the cluster.
    running = {node.name for node in listed if node.running is not False}
    return all(job.done.is_set() or job.node not in running for job in of_nodes)


def _raise_if_scrape_failed(
    clients: BrokerClients,
    chosen: PollPlan,
    api_jobs: Mapping[str, FetchJob[Any]],
    nodes: Mapping[str, FetchJob[Any]],
) -> None:
    for job in api_jobs.values():
        if isinstance(job.error, UnauthorizedError):
            raise job.error
    where = clients.endpoint.address
    if chosen.prometheus:
        if any(job.answer is not None for job in nodes.values()):
            return
        listed = _get_job_response(api_jobs, NODES)
        if listed is not None and not nodes.keys() & {node.name for node in listed}:
            return  # another cluster responded, which the caller handles
        # Prefer the management API's error, because the user configured that URL.
        source = [*([api_jobs[NODES]] if listed is None and NODES in api_jobs else []), *nodes.values()]
    else:
        source = [api_jobs[what] for what in (QUEUES, OVERVIEW, NODES) if what in api_jobs]
        # If something else responds in place of the queue list, the overview's totals can't be trusted either.
        queues_error = api_jobs[QUEUES].error if QUEUES in api_jobs else None
        if queues_error is not None and queues_error.kind is ErrorKind.NOT_RABBITMQ:
            raise queues_error
        if not source or any(job.answer is not None for job in source):
            return
    for job in source:
        if job.error is not None:
            raise job.error
    raise build_timeout_error(source[0].what, where, SLOW_DEADLINE_S)


def _collect_management_errors(clients: BrokerClients, api_jobs: Mapping[str, FetchJob[Any]]) -> dict[str, BrokerError]:
    """Return the error of each failed or unfinished management API request, by path."""
    return {
        path: job.error or build_timeout_error(path, clients.endpoint.address, SLOW_DEADLINE_S)
        for path, job in api_jobs.items()
        if job.answer is None or not job.done.is_set()
    }


def _get_job_response(api_jobs: Mapping[str, FetchJob[Any]], what: str) -> Any:
    job = api_jobs.get(what)
    return job.answer if job is not None and job.done.is_set() else None


def _list_low_priority_metric_groups(chosen: PollPlan, due: Collection[Tier]) -> list[Tier]:
    """Return the groups that are due. The "details" group includes the "consumers" group, and replaces it."""
    tiers = [tier for tier in _BEHIND if tier in due and chosen.families.get(tier)]
    return [tier for tier in tiers if tier is not Tier.CONSUMERS or Tier.DETAILS not in tiers]


def _fetch_queue_depths(
    clients: BrokerClients, chosen: PollPlan, node: str, address: str, taken: list[RequestCost]
) -> dict[str, Samples]:
    depth = _build_prometheus_client(clients, clients.prometheus, address, node, taken, Tier.DEPTH, chosen)
    return depth.fetch_detailed_metrics(chosen.families[Tier.DEPTH], DETAILED_NAMES)


def _fetch_counters(
    clients: BrokerClients,
    chosen: PollPlan,
    front: FetchJob[dict[str, Samples]],
    address: str,
    ends: float,
    taken: list[RequestCost],
) -> dict[str, Samples] | None:
    """Wait for a node's queue depths, and then fetch its counters. Return None if either could not be fetched."""
    if not _wait_for_queue_depths(front, ends):
        return None
    counting = _build_prometheus_client(
        clients, clients.patient_prometheus, address, front.node, taken, Tier.COUNTERS, chosen
    )
    families = chosen.families.get(Tier.COUNTERS, ())

    def fetch_all_counters() -> dict[str, Samples]:
        plain = counting.fetch_metrics(PLAIN_NAMES)
        return plain | (counting.fetch_detailed_metrics(families, DETAILED_NAMES) if families else {})

    return _fetch_or_record_error(fetch_all_counters, taken, "/metrics", front.node, Tier.COUNTERS)


def _fetch_low_priority_metrics(
    clients: BrokerClients,
    chosen: PollPlan,
    front: FetchJob[dict[str, Samples]],
    counting: FetchJob[dict[str, Samples] | None] | None,
    address: str,
    due: Collection[Tier],
    ends: float,
    taken: list[RequestCost],
) -> dict[str, Samples]:
    """Wait for a node's depths and counters, then fetch each group separately, so one failure can't affect others."""
    samples: dict[str, Samples] = {}
    if not _wait_for_queue_depths(front, ends):
        return samples
    if counting is not None:
        counting.done.wait(max(0.0, ends - clock.monotonic()))
    for tier in _list_low_priority_metric_groups(chosen, due):
        if clock.monotonic() > ends:
            break  # the poll has stopped waiting, so avoid loading the broker
        endpoint = _build_prometheus_client(
            clients, clients.patient_prometheus, address, front.node, taken, tier, chosen
        )
        fetch = partial(endpoint.fetch_detailed_metrics, chosen.families[tier], DETAILED_NAMES)
        samples |= _fetch_or_record_error(fetch, taken, f"/metrics/detailed ({tier})", front.node, tier) or {}
    return samples


def _wait_for_queue_depths(front: FetchJob[dict[str, Samples]], ends: float) -> bool:
    """Wait for a node's queue depths and return whether they arrived."""
    front.done.wait(min(POLL_DEADLINE_S, max(0.0, ends - clock.monotonic())))
    return front.answer is not None


def _fetch_or_record_error(
    call: Callable[[], dict[str, Samples]], taken: list[RequestCost], what: str, node: str, tier: Tier
) -> dict[str, Samples] | None:
    """Return the result of `call`. If it raises BrokerError, append the failed request to `taken` and return None."""
    began, before = time.perf_counter(), len(taken)
    try:
        return call()
    except BrokerError as error:
        took = time.perf_counter() - began - sum(measure.seconds for measure in taken[before:])
        taken.append(RequestCost(what, node, max(0.0, took), error=error.detail, tier=str(tier), kind=str(error.kind)))
        return None


def _build_prometheus_client(
    clients: BrokerClients,
    client: Client,
    address: str,
    node: str,
    taken: list[RequestCost],
    tier: Tier,
    chosen: PollPlan,
) -> Prometheus:
    measured = _build_request_stats_recorder(taken, node, tier, clients.endpoint, math.inf)
    return Prometheus(
        client, address, node=node, home=chosen.home, measured=measured, packed=chosen.packed, bodies=clients.bodies
    )
