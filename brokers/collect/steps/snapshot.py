"""Third step: the snapshot of what the nodes answered, with time lag and the states of consumers."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from brokers.collect import previous_snapshots
from brokers.collect.answers.protocols import by_protocol, untold
from brokers.collect.answers.types import Figures, Scrape
from brokers.collect.frame import growth
from brokers.collect.frame.build import BuiltSnapshot, build
from brokers.collect.frame.labels import LabelCache, cache_of
from brokers.collect.pacing import reasons
from brokers.collect.pacing.definitions_refresh import refresh_urgency, signs
from brokers.collect.pacing.plan_words import not_told
from brokers.collect.pacing.poll_schedule import Tier
from brokers.collect.poll_context import PollContext
from brokers.collect.steps.ask import Responses
from brokers.lag import at_tick
from brokers.probe.last_round import last_figures
from brokers.registry import slots
from brokers.registry.slots import ObjectName, fits
from brokers.series.codec import Frame, Table
from brokers.series.current import aligned
from brokers.series.metrics import Kind


def snapshot(tick: PollContext, responses: Responses) -> BuiltSnapshot:
    """Return the snapshot. `tick` notes why figures are unknown, and whether definitions are to be read soon."""
    broker, reading, every_ms = tick.broker, responses.plan.reading, responses.plan.every_ms
    # A list of queues holds until the next but one is due.
    holds_ms = 2 * every_ms.get(Tier.LISTS, 0) + every_ms[Tier.DEPTH]
    answers = previous_snapshots.with_list(broker.id, responses.answers, holds_ms)
    labels = cache_of(broker.id)
    _give_slots(tick, labels, answers)
    base = previous_snapshots.base_of(broker.id, broker.poll_state.base_snapshot, broker.poll_state.base_parts)
    built = build(answers, labels, base, reading, responses.check.capabilities.version)
    tick.tallies = growth.tallies(answers, base.tallies)
    tick.refresh = refresh_urgency(broker.id, signs(built, answers, labels), tick.began_ms)
    tick.consumers_changed = _consumers_changed(base.last, built.frame)
    facts = at_tick.TickFacts(reading.counters_exposed, built.heads, base.last, by_protocol(answers))
    built = replace(built, frame=_with_probe(broker.id, at_tick.add(broker.id, built.frame, labels.directory, facts)))
    tick.unknown = _incomplete(built) | _unknown(tick, responses) | reasons.by_size(built.frame) | untold(built.frame)
    return built


def _with_probe(broker_id: int, frame: Frame) -> Frame:
    """Add what the flow probe found last, where the broker is probed."""
    figures = {name: np.array([value]) for name, value in last_figures(broker_id, frame.at_ms).items()}
    table = frame.table(Kind.BROKER)
    if not figures or len(table.slots) != 1:
        return frame
    with_probe = Table(table.slots, {**table.columns, **figures})
    return Frame(frame.at_ms, {**frame.tables, Kind.BROKER: with_probe}, frame.complete)


def _give_slots(tick: PollContext, labels: LabelCache, answers: Scrape) -> None:
    """Assign slots to names that were never seen before, and note objects that are back."""
    labels.escaped = tick.check.capabilities.escapes_labels if tick.check else True
    fresh = names_in(answers, labels)
    for kind, names in fresh.items():
        if names:
            slots.assign(tick.broker, kind, names, tick.began_ms)
    if any(fresh.values()):
        tick.fresh_names = True
        labels.directory.refresh()


def _consumers_changed(last: Frame | None, now: Frame) -> bool:
    """Tell whether a queue has another number of consumers than in the snapshot before."""
    if last is None:
        return False
    table = now.table(Kind.QUEUE)
    earlier, consumers = aligned(last.table(Kind.QUEUE), table.slots, "consumers"), table.column("consumers")
    return bool((~np.isnan(earlier) & ~np.isnan(consumers) & (earlier != consumers)).any())


def _incomplete(built: BuiltSnapshot) -> dict[str, str]:
    found = built.unavailable
    return reasons.incomplete_totals(len(found.slots), found.down, found.starting) if found else {}


def _unknown(tick: PollContext, responses: Responses) -> dict[str, str]:
    """Return why figures can't be had now, by `kind.metric`."""
    answers = responses.answers
    planned = dict(tick.plan.unknown) if tick.plan else {}
    failed_calls = {path: error.sentence for path, error in answers.untold.items()}
    return (
        planned
        | not_told(responses.plan, answers.measures)
        | reasons.now(failed_calls, answers.silent, exposed=answers.exposed is not None)
    )


def names_in(scrape: Scrape, labels: LabelCache) -> dict[Kind, set[ObjectName]]:
    """Return the names that can be kept by kind; of queues and exchanges also the vhosts that they are in."""
    new: dict[Kind, set[ObjectName]] = {
        Kind.NODE: {ObjectName("", node.name) for node in scrape.nodes or ()}
        | {ObjectName("", name) for name in (*(scrape.exposed or {}), *scrape.silent)},
        Kind.VHOST: _named(scrape.vhosts),
        Kind.EXCHANGE: _named(scrape.exchanges),
        Kind.QUEUE: _named(scrape.queues),
    }
    for kind in (Kind.NODE, Kind.VHOST, Kind.EXCHANGE, Kind.QUEUE):
        by_name = labels.directory.by_name.get(kind, {})
        new[kind] = {name for name in new[kind] if name not in by_name}
    for families in (scrape.exposed or {}).values():
        for family, (raw, _) in families.items():
            labelled = kind_of(family)
            if labelled is not None:
                new[labelled] |= labels.unknown(labelled, raw)
    homes = {ObjectName("", name.vhost) for kind in (Kind.EXCHANGE, Kind.QUEUE) for name in new[kind]}
    new[Kind.VHOST] |= homes - labels.directory.by_name.get(Kind.VHOST, {}).keys()
    return {kind: set(filter(fits, names)) for kind, names in new.items()}


def kind_of(family: str) -> Kind | None:
    """Return the kind of object whose labels a family carries, None for families of the node."""
    if family.startswith(("rabbitmq_detailed_queue_", "rabbitmq_detailed_stream_consumer_")):
        return Kind.QUEUE
    if family.startswith("rabbitmq_detailed_exchange_"):
        return Kind.EXCHANGE
    return None


def _named(figures: Figures | None) -> set[ObjectName]:
    named: Iterable[tuple[str, str]] = figures.names if figures else ()
    return {ObjectName(*name) for name in named}
