"""Finds what changed between two states of a broker."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

from brokers.rabbitmq.secrets import hide_secrets
from brokers.timeline.state import POLICY_KINDS, Consumers, Settings, State, VhostState

LAST_CONSUMER_LEFT: Final = "consumers.gone"
CONSUMERS_LEFT: Final = "consumers.fewer"
CONSUMERS_RETURNED: Final = "consumers.back"
CONSUMER_TIMEOUT: Final = "consumers.timeout"
CONSUMER_EXITED: Final = "consumers.exit"
NEW_CLIENT_VERSION: Final = "consumers.version"
_LISTED_SETTINGS: Final = 6
_VALUE_LENGTH: Final = 80


@dataclass(frozen=True, slots=True)
class DetectedChange:
    """A change that was detected by comparing two states of a broker.

    `objects` has the (kind, name) of each changed object, and `related` of those that were affected indirectly.
    """

    vhost: str
    action: str
    title: str
    objects: tuple[tuple[str, str], ...]
    detail: str = ""
    related: tuple[tuple[str, str], ...] = ()
    before: Settings | None = None
    after: Settings | None = None
    # The (product, version) of a new client, or the consumer count before and after.
    client: tuple[str, str] | None = None
    consumers: tuple[int, int] | None = None


def compare_states(before: State, after: State) -> Iterator[DetectedChange]:
    """Yield the changes between two states. A created or deleted vhost is one change, whatever it contains."""
    for name in sorted(before.keys() | after.keys()):
        if name not in after:
            yield DetectedChange(name, "vhost.delete", f"Vhost {name} deleted", (("vhost", name),))
        elif name not in before:
            yield DetectedChange(name, "vhost.set", f"Vhost {name} created", (("vhost", name),))
        elif before[name] != after[name]:
            yield from _compare_objects(name, before[name], after[name])
            yield from _compare_bindings(name, before[name], after[name])
            yield from _compare_consumers(name, before[name], after[name])


def format_change_title(kind: str, name: str, before: Settings | None, after: Settings | None) -> str:
    """Return the title of a change, such as "Policy my-policy changed" or "Queue my-queue declared"."""
    created, changed = ("created", "changed") if kind in POLICY_KINDS else ("declared", "redeclared")
    verb = "deleted" if after is None else created if before is None else changed
    return f"{kind.replace('_', ' ').capitalize()} {name} {verb}"


def describe_difference(before: Settings | None, after: Settings | None) -> str:
    """Describe how an object's settings changed, as in "delivery-limit 20 → 10".

    For a policy that was created or deleted, list the settings in its definition instead.
    """
    if before is None or after is None:
        parts = [
            f"{key} {_format_value(value)}" for key, value in (before or after or {}).get("definition", {}).items()
        ]
    else:
        old, new = _flatten_settings(before), _flatten_settings(after)
        changed = [key for key in old | new if old.get(key) != new.get(key)]
        parts = [f"{key} {_format_value(old.get(key))} → {_format_value(new.get(key))}" for key in changed]
    more = len(parts) - _LISTED_SETTINGS
    return ", ".join(parts[:_LISTED_SETTINGS]) + (f" and {more:,} more" if more > 0 else "")


def _flatten_settings(settings: Settings) -> Settings:
    flat = dict(settings)
    return {**flat.pop("definition"), **flat} if isinstance(flat.get("definition"), dict) else flat


def _format_value(value: Any) -> str:
    if value is None:
        return "not set"
    text = str(hide_secrets(value if isinstance(value, str) and value else json.dumps(value, ensure_ascii=False)))
    return text if len(text) <= _VALUE_LENGTH else f"{text[: _VALUE_LENGTH - 1]}…"


def _compare_objects(vhost: str, before: VhostState, after: VhostState) -> Iterator[DetectedChange]:
    get_bound_objects = cache(lambda: _map_bound_objects(before))
    for kind in sorted(before.objects.keys() & after.objects.keys()):
        old_objects, new_objects = before.objects[kind], after.objects[kind]
        is_policy = kind in POLICY_KINDS
        # A queue can become temporary or lasting without being deleted, for example through a policy.
        old_temporary = (before.temporary or {}) if kind == "queue" else {}
        new_temporary = (after.temporary or {}) if kind == "queue" else {}
        for name in old_objects | new_objects:
            old = old_objects.get(name, old_temporary.get(name))
            new = new_objects.get(name, new_temporary.get(name))
            if old == new or (old and new and _has_missing_settings(old, new)):
                continue
            yield DetectedChange(
                vhost,
                action=f"{kind}.{'delete' if new is None else 'set' if is_policy else 'declare'}",
                title=format_change_title(kind, name, old, new),
                objects=((kind, name),),
                detail=describe_difference(old, new),
                related=tuple(get_bound_objects().get((kind, name), ())) if new is None else (),
                before=old if is_policy else None,
                after=new if is_policy else None,
            )


def _map_bound_objects(state: VhostState) -> dict[tuple[str, str], list[tuple[str, str]]]:
    """Return the (kind, name) at the other end of each object's bindings."""
    bound: dict[tuple[str, str], list[tuple[str, str]]] = {}
    for source, kind, destination, *_ in state.bindings or ():
        bound.setdefault(("exchange", source), []).append((kind, destination))
        bound.setdefault((kind, destination), []).append(("exchange", source))
    return bound


def _has_missing_settings(*readings: Settings) -> bool:
    """Return whether an object's settings are missing, as happens while a queue's node is down."""
    return any(None in (settings.get("type", ""), settings.get("durable", "")) for settings in readings)


def _compare_bindings(vhost: str, before: VhostState, after: VhostState) -> Iterator[DetectedChange]:
    if before.bindings is None or after.bindings is None:
        return
    old, new = set(before.bindings), set(after.bindings)
    for binding in sorted(old ^ new):
        source, kind, destination, key, arguments = binding
        # Bindings that came or went with their object are part of that change.
        if destination not in before.objects.get(kind, ()) or destination not in after.objects.get(kind, ()):
            continue
        if source in before.objects.get("exchange", ()) and source not in after.objects.get("exchange", ()):
            continue
        action, verb = ("binding.add", "bound to") if binding in new else ("binding.delete", "unbound from")
        detail = (
            f"Routing key {_format_value(key)}" if key else f"Arguments {_format_value(arguments)}" if arguments else ""
        )
        yield DetectedChange(
            vhost, action, f"{destination} {verb} {source}", ((kind, destination), ("exchange", source)), detail
        )


def _compare_consumers(vhost: str, before: VhostState, after: VhostState) -> Iterator[DetectedChange]:
    if before.consumers is None or after.consumers is None:
        return
    for queue, old in before.consumers.items():
        new = after.consumers.get(queue)
        if new is None or new == old or queue in (after.temporary or ()):
            continue
        objects, upgrades = (("queue", queue),), list(_find_client_upgrades(old, new))
        for client, previous in upgrades:
            title = f"Consumers reconnected with {' '.join(client).strip()}"
            yield DetectedChange(vhost, NEW_CLIENT_VERSION, title, objects, f"Previously {previous}", client=client)
        if old.count and not new.count:
            action, title = LAST_CONSUMER_LEFT, f"Last consumer left {queue}"
        elif new.count and not old.count and not upgrades:
            action, title = CONSUMERS_RETURNED, f"Consumers returned to {queue}"
        # Smaller drops are routine with autoscaling.
        elif new.count and 2 * new.count <= old.count:
            action, title = CONSUMERS_LEFT, f"{old.count - new.count:,} of {old.count:,} consumers left {queue}"
        else:
            continue
        detail = f"Consumers {old.count:,} → {new.count:,}"
        yield DetectedChange(vhost, action, title, objects, detail, consumers=(old.count, new.count))


def _find_client_upgrades(old: Consumers, new: Consumers) -> Iterator[tuple[tuple[str, str], str]]:
    """Yield the client versions that have newly appeared among a queue's consumers.

    Each item is a (product, version) pair and a description of the previous version or client. A new client is skipped
    if its product wasn't in use before and no other client has left.
    """
    for product, version in new.clients:
        if (product, version) in old.clients:
            continue
        same_product = [old_version for old_product, old_version in old.clients if old_product == product]
        replaced = [" ".join(client).strip() for client in old.clients if client not in new.clients]
        if previous := same_product or replaced:
            yield (product, version), ", ".join(previous[:3])
