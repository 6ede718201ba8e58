"""Finds the change of a binding, exchange, policy or shovel that cut a queue off."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

import numpy as np
from django.urls import reverse

from brokers.detection.clients.reading import quote_names
from brokers.detection.detectors.stopped_traffic.stop import LEAD_MS, Cause, Stop
from brokers.detection.routes import ALTERNATE, Place
from brokers.findings.finding import Finding
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind

_FEDERATION: Final = ("federation-upstream", "federation-upstream-set", "federation-upstream-pattern")
_IF_INTENDED: Final = "If the queue is no longer needed, delete it."


def find_removed_route(stop: Stop) -> Cause | None:
    steps: dict[tuple[object, ...], list[Place]] = defaultdict(list)
    for row in sorted(stop.list_changes("binding.delete", "exchange.delete"), key=lambda row: row.pk):
        steps[row.action, row.change_id, row.entry_id, row.position].append((row.kind, row.name))
    own = [("queue", stop.queue.name), *(("exchange", name) for name in sorted(stop.upstream))]
    for target in own:
        for (action, *_), places in steps.items():
            source = _find_source(stop, places, target, is_deleted=action == "exchange.delete")
            if source and (cause := _describe_removed_route(stop, source, target)):
                return cause
    return None


def _find_source(stop: Stop, places: list[Place], target: Place, *, is_deleted: bool) -> str:
    """Return the exchange that `target` lost in one event, or an empty string.

    A deleted exchange is listed before its destinations. Bindings are sorted by source, which is listed once, after
    its first destination. Warren's own operations list the source first.
    """
    if target not in places:
        return ""
    index = places.index(target)
    earlier = places[:index][::-1]
    if is_deleted:
        candidates = [place for place in (*earlier, *places) if place[1] not in stop.events.routes.exchanges]
    else:
        candidates = [*places[index + 1 : index + 2], *earlier]
    return next((name for kind, name in candidates if kind == "exchange"), "")


def _describe_removed_route(stop: Stop, source: str, target: Place) -> Cause | None:
    if source not in stop.events.routes.exchanges and not source.startswith("amq."):
        text = f"The exchange {quote_names([source])}, which routed to this queue, was deleted."
        return Cause(text, f"Restore the exchange and its bindings. {_IF_INTENDED}", source)
    # If nothing is published either, the binding was removed in a cleanup.
    if _is_exchange_idle(stop, source):
        return None
    kind, name = target
    query = {"vhost": stop.queue.vhost, "source": source, "destination_type": kind, "destination": name}
    url = reverse("pages:operation", args=[stop.events.context.broker.pk, "binding.add"], query=query)
    text = f"The binding from {quote_names([source])} to {quote_names([name])} was deleted."
    advice = f"Restore the binding, and republish the missed messages. {_IF_INTENDED}"
    return Cause(text, advice, source, (("Add binding…", url),))


def _is_exchange_idle(stop: Stop, exchange: str) -> bool:
    """Return whether an exchange's counters show that it had publishers, and that they have stopped."""
    snapshot = stop.events.context.snapshot
    names = stop.events.routes.find_upstream_exchanges(("exchange", exchange))
    objects = snapshot.table(Kind.EXCHANGE).objects
    slots = np.array([one.slot for one in objects if one.vhost == stop.queue.vhost and one.name in names], np.uint32)
    tables = [frame.table(Kind.EXCHANGE) for frame in snapshot.recent if frame.at_ms > stop.at_ms]
    counts = [get_metric_values_for_objects(one, slots, "published") for one in tables if "published" in one.columns]
    return len(counts) > 1 and bool((counts[-1] > 0).any()) and not (counts[-1] > counts[0]).any()


def find_changed_policy(stop: Stop) -> Cause | None:
    """Only one policy applies to an object, so a new policy can also remove the settings of another."""
    routes = stop.events.routes
    for row in stop.list_changes("policy.set", "policy.delete"):
        before = {name: one for name, one in (routes.policies | {row.name: row.before}).items() if one}
        if not any(key in policy["definition"] for policy in before.values() for key in (ALTERNATE, *_FEDERATION)):
            continue
        for kind, name in [("queue", stop.queue.name), *(("exchange", name) for name in routes.exchanges)]:
            old = routes.get_policy_keys((kind, name), before)
            new = routes.get_policy_keys((kind, name), routes.policies)
            keys = [*_FEDERATION] if kind == "queue" or name in stop.upstream else []
            if kind == "exchange" and old.get(ALTERNATE) in stop.upstream:
                keys.append(ALTERNATE)
            if changed := [key for key in keys if key in old and old[key] != new.get(key)]:
                verb = "deleted" if row.after is None else "changed" if row.before else "created"
                effect = f"{'changed' if changed[0] in new else 'removed'} {changed[0]} for {quote_names([name])}"
                return Cause(
                    f"The policy {quote_names([row.name])} was {verb}, which {effect}.",
                    f"Restore {changed[0]} in the matching policy that has the highest priority.",
                    name if kind == "exchange" else "",
                )
    return None


def find_unlisted_shovel(stop: Stop, shovels: Iterable[Finding]) -> Cause | None:
    for one in shovels:
        gone_ms = one.since_ms or 0
        # Statuses are read every 30 seconds, and a shovel keeps its status until a connection attempt has failed.
        if (stop.queue.vhost, stop.queue.name) in one.queues and stop.coincides_with(gone_ms - LEAD_MS, gone_ms):
            shovel = f"The shovel {quote_names([one.name])}" if one.vhost == stop.queue.vhost else "A shovel"
            return Cause(f"{shovel} lost its status at that time, so it can’t connect or was deleted.", one.advice)
    return None
