"""Computes which existing queues and exchanges each user gains or loses access to under a plan."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from brokers.access.plans.steps import PlannedChange
from brokers.access.records import RecordKind, Value
from brokers.core import clock
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, AccessIndex

# These exchanges exist in every vhost but are omitted from definitions.
BUILT_IN: Final = (DEFAULT_EXCHANGE, "amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.topic")
_NAMED: Final = 20
_BUILT_IN_LABELS: Final = frozenset(f"exchange {name}" for name in BUILT_IN)
# The time limit for matching expressions against names.
_PATIENCE_S: Final = 8.0

Objects = Sequence[tuple[str, str]]


class AffectedObjects(msgspec.Struct, frozen=True, omit_defaults=True):
    """The objects on which a user gains or loses a permission. `names` has the first few, such as "queue orders"."""

    permission: str
    count: int
    names: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        named = [name for name in self.names if name not in _BUILT_IN_LABELS]
        if self.count > len(self.names):
            return ", ".join([*named, "…"])
        built_in = self.count - len(named)
        return ", ".join([*named, f"{built_in} built-in exchanges"] if built_in > 1 else self.names)


class AccessEffect(msgspec.Struct, frozen=True, omit_defaults=True):
    """The effect of a plan on one user in one vhost.

    - `enters`: True if the user gains access to the vhost, False if the user loses it, otherwise None.
    - `undecided`: the number of queues and exchanges for which the effect can't be predicted.
    """

    user: str
    vhost: str
    enters: bool | None = None
    gains: tuple[AffectedObjects, ...] = ()
    losses: tuple[AffectedObjects, ...] = ()
    undecided: int = 0


def compute_access_changes_per_user(
    steps: Iterable[PlannedChange], access: AccessIndex, more: Mapping[str, Objects]
) -> list[AccessEffect]:
    """Omit users whose access stays the same. `more` has each vhost's temporary objects, which definitions lack."""
    ends = clock.monotonic() + _PATIENCE_S
    objects: dict[str, Objects] = {}
    all_effects = []
    for step in steps:
        if step.key.kind is RecordKind.PERMISSIONS:
            vhost = step.key.vhost
            if vhost not in objects:
                objects[vhost] = list_vhost_objects(access, vhost, more.get(vhost, ()))
            effect = _compute_gained_and_lost_access(step, objects[vhost], access.engine, ends)
            if effect.gains or effect.losses or effect.enters is not None or effect.undecided:
                all_effects.append(effect)
    return all_effects


def list_vhost_objects(access: AccessIndex, vhost: str, more: Objects = ()) -> Objects:
    """Return (kind, name) for every queue and exchange in a vhost."""
    queues = {("queue", name) for name in access.queues.get(vhost, ())}
    exchanges = {("exchange", name) for place, name in access.exchanges if place == vhost}
    return sorted({*queues, *exchanges, *(("exchange", name) for name in BUILT_IN), *more})


def _compute_gained_and_lost_access(step: PlannedChange, objects: Objects, engine: Engine, ends: float) -> AccessEffect:
    before, after = step.change.before, step.change.after
    gains, losses, undecided = [], [], 0
    for permission in PERMISSIONS:
        old, new = _get_permission_regex(before, permission), _get_permission_regex(after, permission)
        if old == new:
            continue
        gained, lost = [], []
        for kind, name in objects:
            if clock.monotonic() > ends:
                undecided += 1
                continue
            had, has = match_expression(old, name, engine).matches, match_expression(new, name, engine).matches
            if had is None or has is None:
                undecided += 1
            elif has and not had:
                gained.append(f"{kind} {name}")
            elif had and not has:
                lost.append(f"{kind} {name}")
        gains += _summarize_affected_objects(permission, gained)
        losses += _summarize_affected_objects(permission, lost)
    enters = None if (before is None) == (after is None) else after is not None
    return AccessEffect(step.key.user, step.key.vhost, enters, tuple(gains), tuple(losses), undecided)


def _get_permission_regex(row: Value | None, permission: str) -> str:
    return str(row[permission]) if row else ""


def _summarize_affected_objects(permission: str, names: Sequence[str]) -> list[AffectedObjects]:
    first = sorted(names, key=_BUILT_IN_LABELS.__contains__)[:_NAMED]
    return [AffectedObjects(permission, len(names), tuple(first))] if names else []


def find_access_losses(all_effects: Iterable[AccessEffect]) -> Mapping[tuple[str, str], AccessEffect]:
    """Return the cases in which a user loses access, keyed by (user, vhost)."""
    return {(effect.user, effect.vhost): effect for effect in all_effects if effect.losses or effect.enters is False}


def list_objects_in_vhosts_to_delete(
    steps: Iterable[PlannedChange], access: AccessIndex, more: Mapping[str, Objects]
) -> dict[str, Objects]:
    """Return the queues and exchanges of each deleted vhost, excluding built-in exchanges."""
    gone = [step.key.vhost for step in steps if step.key.kind is RecordKind.VHOST and step.change.after is None]
    built_in = {("exchange", name) for name in BUILT_IN}
    return {
        vhost: [entry for entry in list_vhost_objects(access, vhost, more.get(vhost, ())) if entry not in built_in]
        for vhost in gone
    }
