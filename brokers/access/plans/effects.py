"""Which objects that exist today each user gains and loses by a plan, decided as the broker would. Pure."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from brokers.access.plans.steps import PlannedChange
from brokers.access.records import RecordKind, Value
from brokers.rabbitmq.permissions.expression import Engine, find
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, Access

# Every vhost has these, and definitions leave them out.
BUILT_IN: Final = (DEFAULT_EXCHANGE, "amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.topic")
_NAMED: Final = 20
# Matching a few expressions against many names is given up after so long; seconds.
_PATIENCE_S: Final = 8.0

Objects = Sequence[tuple[str, str]]


class AffectedObjects(msgspec.Struct, frozen=True, omit_defaults=True):
    """Objects that one permission opens or closes: how many, and the first of them as `queue orders`."""

    permission: str
    count: int
    names: tuple[str, ...] = ()


class Effect(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a plan means for one user in one vhost.

    `enters`: True where the user can connect from now on, False where it no longer can, None where that stays.
    `undecided` counts names of which only the broker itself could tell.
    """

    user: str
    vhost: str
    enters: bool | None = None
    gains: tuple[AffectedObjects, ...] = ()
    losses: tuple[AffectedObjects, ...] = ()
    undecided: int = 0


def effects(steps: Iterable[PlannedChange], access: Access, more: Mapping[str, Objects]) -> list[Effect]:
    """Return the effects of a plan's steps by user and vhost, those without any left out.

    `more` has objects by vhost that definitions leave out: temporary queues.
    """
    ends = time.monotonic() + _PATIENCE_S
    objects: dict[str, Objects] = {}
    all_effects = []
    for step in steps:
        if step.key.kind is RecordKind.PERMISSIONS:
            vhost = step.key.vhost
            if vhost not in objects:
                objects[vhost] = objects_of(access, vhost, more.get(vhost, ()))
            effect = _effect(step, objects[vhost], access.engine, ends)
            if effect.gains or effect.losses or effect.enters is not None or effect.undecided:
                all_effects.append(effect)
    return all_effects


def objects_of(access: Access, vhost: str, more: Objects = ()) -> Objects:
    """Return (kind, name) of everything in a vhost that permissions are asked about."""
    queues = {("queue", name) for name in access.queues.get(vhost, ())}
    exchanges = {("exchange", name) for place, name in access.exchanges if place == vhost}
    return sorted({*queues, *exchanges, *(("exchange", name) for name in BUILT_IN), *more})


def _effect(step: PlannedChange, objects: Objects, engine: Engine, ends: float) -> Effect:
    before, after = step.change.before, step.change.after
    gains, losses, undecided = [], [], 0
    for permission in PERMISSIONS:
        old, new = _expression(before, permission), _expression(after, permission)
        if old == new:
            continue
        gained, lost = [], []
        for kind, name in objects:
            if time.monotonic() > ends:
                undecided += 1
                continue
            had, has = find(old, name, engine).matches, find(new, name, engine).matches
            if had is None or has is None:
                undecided += 1
            elif has and not had:
                gained.append(f"{kind} {name}")
            elif had and not has:
                lost.append(f"{kind} {name}")
        gains += _touched(permission, gained)
        losses += _touched(permission, lost)
    enters = None if (before is None) == (after is None) else after is not None
    return Effect(step.key.user, step.key.vhost, enters, tuple(gains), tuple(losses), undecided)


def _expression(row: Value | None, permission: str) -> str:
    return str(row[permission]) if row else ""


def _touched(permission: str, names: Sequence[str]) -> list[AffectedObjects]:
    return [AffectedObjects(permission, len(names), tuple(names[:_NAMED]))] if names else []


def who_loses(all_effects: Iterable[Effect]) -> Mapping[tuple[str, str], Effect]:
    """Return the effects that take something away, by user and vhost."""
    return {(effect.user, effect.vhost): effect for effect in all_effects if effect.losses or effect.enters is False}


def deleted_in(steps: Iterable[PlannedChange], access: Access, more: Mapping[str, Objects]) -> dict[str, Objects]:
    """Return what each vhost that is deleted takes with it, without what every vhost has."""
    gone = [step.key.vhost for step in steps if step.key.kind is RecordKind.VHOST and step.change.after is None]
    built_in = {("exchange", name) for name in BUILT_IN}
    return {
        vhost: [entry for entry in objects_of(access, vhost, more.get(vhost, ())) if entry not in built_in]
        for vhost in gone
    }
