"""Poll step 3: build the snapshot, including consumer lag and consumer states."""

from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from brokers.cluster.probe.last_round import get_probe_metrics
from brokers.metrics import derived_columns
from brokers.metrics.exits.nacks import add_nack_rates
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind
from brokers.polling import previous_snapshots
from brokers.polling.extra_metrics import add_extra_metrics
from brokers.polling.pacing import reasons
from brokers.polling.pacing.definitions_refresh import (
    build_definitions_fingerprint,
    determine_refresh_urgency,
    has_new_lasting_object,
)
from brokers.polling.pacing.plan_descriptions import map_metrics_to_fetch_errors
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.poll_context import PollContext
from brokers.polling.responses.protocols import (
    count_non_amqp091_traffic,
    explain_uncounted_traffic,
    has_received_amqp10_messages,
)
from brokers.polling.responses.streams import decode_stream_consumers
from brokers.polling.responses.types import ObjectMetrics, Scrape
from brokers.polling.snapshot import growth
from brokers.polling.snapshot.build import BuiltSnapshot, build_snapshot
from brokers.polling.snapshot.labels import LabelCache, get_label_cache
from brokers.polling.steps.fetch import PollResponses
from brokers.registry import slots
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectName, is_storable_name


def build_poll_snapshot(poll: PollContext, responses: PollResponses) -> BuiltSnapshot:
    """Also update `poll` with the reasons for missing metrics, and with how soon to refresh the definitions."""
    broker, reading, every_ms = poll.broker, responses.plan.reading, responses.plan.every_ms
    # A queue list stays valid for two of its intervals.
    holds_ms = 2 * every_ms.get(Tier.LISTS, 0) + every_ms[Tier.DEPTH]
    answers = previous_snapshots.attach_cached_queue_list(broker.id, responses.answers, holds_ms)
    labels = get_label_cache(broker.id)
    _register_new_objects(poll, labels, answers)
    base = previous_snapshots.load_counter_baseline(
        broker.id, broker.poll_state.base_snapshot, broker.poll_state.base_parts
    )
    streams = decode_stream_consumers(broker.poll_state.stream_readers)
    built = build_snapshot(answers, labels, base, reading, responses.check.capabilities.version, streams.tapped)
    labels.record_vanished_queues(built.frame.table(Kind.QUEUE).slots)
    poll.tallies = growth.capture_node_counters(answers, base.tallies)
    poll.refresh = determine_refresh_urgency(
        broker.id, build_definitions_fingerprint(built, answers, labels), poll.began_ms
    )
    if not broker.has_had_amqp10 and has_received_amqp10_messages(answers):
        Broker.objects.filter(id=broker.id).update(has_had_amqp10=True)
    facts = derived_columns.PollInputs(
        reading.counters_exposed, built.heads, base.last, count_non_amqp091_traffic(answers), streams.positions
    )
    frame = derived_columns.add_derived_columns(broker.id, built.frame, labels.directory, facts)
    frame = add_extra_metrics(broker, frame, labels.directory, base.last)
    poll.consumers_changed = _has_any_consumer_count_changed(labels, base.last, frame)
    built = replace(built, frame=_add_probe_metrics(broker.id, add_nack_rates(labels.directory, frame)))
    poll.unknown = (
        _explain_incomplete_totals(built)
        | _explain_unknown_metrics(poll, responses)
        | reasons.explain_metrics_skipped_on_large_broker(built.frame)
        | explain_uncounted_traffic(built.frame)
    )
    return built


def _add_probe_metrics(broker_id: int, snapshot: Snapshot) -> Snapshot:
    """Return the snapshot with the latest flow probe results, if there are any."""
    figures = {name: np.array([value]) for name, value in get_probe_metrics(broker_id, snapshot.at_ms).items()}
    table = snapshot.table(Kind.BROKER)
    if not figures or len(table.slots) != 1:
        return snapshot
    with_probe = Table(table.slots, {**table.columns, **figures})
    return Snapshot(snapshot.at_ms, {**snapshot.tables, Kind.BROKER: with_probe}, snapshot.complete)


def _register_new_objects(poll: PollContext, labels: LabelCache, answers: Scrape) -> None:
    """Assign an ID to each object that is seen for the first time."""
    fresh = find_new_object_names(answers, labels)
    for kind, names in fresh.items():
        if names:
            slots.assign_object_ids(poll.broker, kind, names, poll.began_ms)
    if any(fresh.values()):
        labels.directory.refresh()
        poll.fresh_names = has_new_lasting_object(fresh, labels.directory, poll.began_ms)


def _has_any_consumer_count_changed(labels: LabelCache, last: Snapshot | None, now: Snapshot) -> bool:
    """Return whether any lasting queue's consumer count differs from the previous snapshot."""
    if last is None:
        return False
    table = now.table(Kind.QUEUE)
    earlier = get_metric_values_for_objects(last.table(Kind.QUEUE), table.slots, "consumers")
    consumers = table.column("consumers")
    changed = ~np.isnan(earlier) & ~np.isnan(consumers) & (earlier != consumers)
    return bool(len(labels.select_lasting_queue_ids(table.slots[changed])))


def _explain_incomplete_totals(built: BuiltSnapshot) -> dict[str, str]:
    found = built.unavailable
    return reasons.explain_incomplete_totals(len(found.slots), found.down, found.starting) if found else {}


def _explain_unknown_metrics(poll: PollContext, responses: PollResponses) -> dict[str, str]:
    """Return an explanation for each unavailable metric, keyed by metric name (such as `queue.ready`)."""
    answers = responses.answers
    planned = dict(poll.plan.unknown) if poll.plan else {}
    failed_calls = {path: error.detail for path, error in answers.untold.items()}
    return (
        planned
        | map_metrics_to_fetch_errors(responses.plan, answers.measures)
        | reasons.explain_poll_failures(failed_calls, answers.silent, exposed=answers.exposed is not None)
    )


def find_new_object_names(scrape: Scrape, labels: LabelCache) -> dict[Kind, set[ObjectName]]:
    """Return the names of the reported objects that have no ID yet, except those that are too long to store."""
    new: dict[Kind, set[ObjectName]] = {
        Kind.NODE: {ObjectName("", node.name) for node in scrape.nodes or ()}
        | {ObjectName("", name) for name in (*(scrape.exposed or {}), *scrape.silent)},
        Kind.VHOST: _collect_object_names(scrape.vhosts),
        Kind.EXCHANGE: _collect_object_names(scrape.exchanges),
        Kind.QUEUE: _collect_object_names(scrape.queues),
    }
    for kind in (Kind.NODE, Kind.VHOST, Kind.EXCHANGE, Kind.QUEUE):
        by_name = labels.directory.by_name.get(kind, {})
        new[kind] = {name for name in new[kind] if name not in by_name}
    for families in (scrape.exposed or {}).values():
        for family, (raw, _) in families.items():
            labelled = get_object_kind_for_metric(family)
            if labelled is not None:
                new[labelled] |= labels.find_unregistered_objects(labelled, raw)
    homes = {ObjectName("", name.vhost) for kind in (Kind.EXCHANGE, Kind.QUEUE) for name in new[kind]}
    new[Kind.VHOST] |= homes - labels.directory.by_name.get(Kind.VHOST, {}).keys()
    return {kind: set(filter(is_storable_name, names)) for kind, names in new.items()}


def get_object_kind_for_metric(family: str) -> Kind | None:
    """Return the kind of object that a Prometheus metric describes, or None for a node-level metric."""
    if family.startswith(("rabbitmq_detailed_queue_", "rabbitmq_detailed_stream_consumer_")):
        return Kind.QUEUE
    if family.startswith("rabbitmq_detailed_exchange_"):
        return Kind.EXCHANGE
    return None


def _collect_object_names(figures: ObjectMetrics | None) -> set[ObjectName]:
    named: Iterable[tuple[str, str]] = figures.names if figures else ()
    return {ObjectName(*name) for name in named}
