"""Poll step 1: check the broker's capabilities, plan the requests and make them."""

from dataclasses import dataclass, replace
from functools import partial

import msgspec

from brokers.metrics.series.metrics import Kind
from brokers.polling.claims import POLL_SPAN_MS
from brokers.polling.fetching import failover, prometheus_recheck, same_cluster
from brokers.polling.fetching.capabilities import LONGEST_S, CapabilityCheck, get_or_detect_capabilities
from brokers.polling.fetching.depths_first import DepthsFirst
from brokers.polling.fetching.scrape import SLOW_DEADLINE_S, scrape_broker
from brokers.polling.pacing import reasons
from brokers.polling.pacing.last_readings import find_due_metric_groups
from brokers.polling.pacing.plan import PollPlan, build_poll_plan
from brokers.polling.pacing.plan_descriptions import add_descriptions_to_poll_plan
from brokers.polling.poll_context import PollContext
from brokers.polling.responses.types import Scrape
from brokers.polling.snapshot.events import decode_polled_broker
from brokers.polling.snapshot.labels import get_label_cache
from brokers.polling.steps.early_depths import choose_patience_s, publish_early_depths
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.prometheus import verification
from brokers.registry.connections import BrokerClients
from brokers.registry.connections import get_http_clients as clients_of


@dataclass(frozen=True, slots=True)
class PollResponses:
    check: CapabilityCheck
    plan: PollPlan
    answers: Scrape


def fetch_metrics(poll: PollContext) -> PollResponses:
    """Fetch the broker's metrics, failing over to another cluster node if the current one is down.

    Raises BrokerError, DecryptionError or `ClaimLostError`.
    """
    failover.try_switch_back_to_configured_url(poll.broker, poll.renew_claim, poll.began_ms)
    try:
        responses = _fetch_from_current_node(poll)
    except BrokerError as error:
        if not _fail_over_if_node_is_down(poll, error):
            raise
        responses = _fetch_from_current_node(poll)
    else:
        if _fail_over_if_node_is_down(poll, responses.answers.untold.get(reasons.NODES)):
            responses = _fetch_from_current_node(poll)
    nodes = responses.answers.nodes or ()
    same_cluster.record_responding_cluster(poll.broker, poll.broker.poll_state, nodes, poll.began_ms)
    same_cluster.raise_if_different_cluster_responds(poll.broker, poll.broker.poll_state, nodes, poll.began_ms)
    if nodes and responses.plan.prometheus and not responses.plan.prometheus.keys() & {node.name for node in nodes}:
        # The nodes with known Prometheus URLs have all been replaced.
        poll.broker.poll_state.capabilities = b""
        responses = _fetch_from_current_node(poll)
    responses = _recheck_prometheus_if_due(poll, responses)
    if reasons.NODES not in responses.answers.untold:
        failover.mark_reachable(poll.broker)
    return responses


def _fail_over_if_node_is_down(poll: PollContext, error: BrokerError | None) -> bool:
    """Switch to another node if `error` means that the current one is down. Return True on success."""
    state = poll.broker.poll_state
    silent = state.failures > 0 or f"{Kind.NODE}.running" in state.unknown
    if error is None or not failover.is_endpoint_down(error, before=silent):
        return False
    return failover.try_switch_to_another_node(poll.broker, error, poll.renew_claim, poll.began_ms)


def _recheck_prometheus_if_due(poll: PollContext, responses: PollResponses) -> PollResponses:
    """Return the responses, or new ones if the Prometheus metrics turn out to be from another cluster."""
    cached, before = responses.check.capabilities, decode_polled_broker(poll.broker.poll_state.facts)
    if not prometheus_recheck.is_recheck_due(cached, before, responses.answers, poll.began_ms):
        return responses
    poll.renew_claim(int(verification.TOTAL_S * 1000))
    if prometheus_recheck.are_metrics_from_other_cluster(clients_of(poll.broker), cached, responses.answers):
        return _rediscover_and_fetch(poll)
    poll.check = replace(responses.check, capabilities=msgspec.structs.replace(cached, verified_ms=poll.began_ms))
    return replace(responses, check=poll.check)


def _fetch_from_current_node(poll: PollContext) -> PollResponses:
    try:
        return _plan_and_fetch(poll)
    except BrokerError as error:
        if error.kind is not ErrorKind.WRONG_CLUSTER:
            raise
    # Either the Prometheus URL now reaches another broker, or this broker was recreated and has a new cluster ID.
    return _rediscover_and_fetch(poll)


def _rediscover_and_fetch(poll: PollContext) -> PollResponses:
    poll.broker.poll_state.capabilities_ms = 0
    return _plan_and_fetch(poll)


def _plan_and_fetch(poll: PollContext) -> PollResponses:
    clients = clients_of(poll.broker)
    check = _get_or_detect_capabilities(poll, clients)
    labels = get_label_cache(poll.broker.id)
    labels.directory.refresh()
    labels.escaped = check.capabilities.escapes_labels
    chosen = _plan_requests(poll, check, packed=not clients.local)
    # A slow response can outlast the poll interval. Wait for it and skip the polls in between.
    answers = scrape_broker(
        clients,
        chosen,
        poll.due,
        lambda: poll.renew_claim(int(SLOW_DEADLINE_S * 1000) + 5000 - POLL_SPAN_MS),
        DepthsFirst(partial(publish_early_depths, poll, chosen), choose_patience_s(poll, chosen)),
    )
    poll.calls += answers.measures
    poll.cpu_elsewhere_s += answers.cpu_s
    return PollResponses(check, chosen, answers)


def _get_or_detect_capabilities(poll: PollContext, clients: BrokerClients) -> CapabilityCheck:
    """Detection can be slow, so the claim is extended before it starts."""
    asking_ms = int(LONGEST_S * 1000)
    poll.check = check = get_or_detect_capabilities(
        clients, poll.broker, poll.broker.poll_state, poll.began_ms, lambda: poll.renew_claim(asking_ms)
    )
    poll.calls += check.measures
    if check.measures:
        poll.renew_claim()
    return check


def _plan_requests(poll: PollContext, check: CapabilityCheck, *, packed: bool) -> PollPlan:
    """Decide which requests this poll makes, and store the plan in `poll`."""
    channels = poll.previous_fetch_times.channels
    chosen = build_poll_plan(
        check.abilities,
        poll.object_count,
        poll.configured_interval_ms,
        poll.interval_multiplier,
        channels=channels,
        packed=packed,
    )
    poll.due = find_due_metric_groups(chosen, poll.previous_fetch_times, poll.began_ms)
    # The collector page shows the plan even if the broker doesn't respond.
    poll.plan = chosen = add_descriptions_to_poll_plan(chosen, check.abilities, streams=poll.has_streams)
    return chosen
