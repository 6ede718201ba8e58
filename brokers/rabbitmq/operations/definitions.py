"""How a definitions file differs from what a vhost or a broker has, as operations that would make it the same. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation, Step, subject_of
from brokers.rabbitmq.operations.table import OPERATIONS

# What a file has under each name, in the order in which one needs the other. Only files of a whole broker have the
# first ones.
_OF_BROKER: Final = {
    "vhosts": "vhost.set",
    "users": "user.set",
    "permissions": "permission.set",
    "topic_permissions": "topic_permission.set",
}
_OF_VHOST: Final = {
    "exchanges": "exchange.declare",
    "queues": "queue.declare",
    "bindings": "binding.add",
    "policies": "policy.set",
    "parameters": "parameter.set",
}
# These stay as they were declared: RabbitMQ skips another definition without a word.
_IMMUTABLE: Final = frozenset({"exchange.declare", "queue.declare"})
# What the name of a thing has already.
_IN_NAME: Final = frozenset(
    {"vhost", "name", "user", "exchange", "source", "destination", "destination_type", "routing_key", "component"}
)
_PASSWORD: Final = frozenset({"password_hash", "hashing_algorithm"})


class Difference(StrEnum):
    """How a thing differs."""

    CONFLICT = "conflict"
    NEW = "new"
    CHANGED = "changed"
    ONLY_THERE = "only_there"


@dataclass(frozen=True, slots=True)
class DifferingObject:
    """One thing that differs. `step` makes it as the file has it; for one that only the broker has, it deletes it.

    None: Warren leaves that alone.
    """

    difference: Difference
    step: Step | None
    what: str
    name: str
    changes: tuple[tuple[str, str, str], ...] = ()

    @property
    def key(self) -> str:
        """What stands for it in a form: nothing of it can be read there."""
        values = json.dumps(
            [self.what, self.name, self.step and [self.step.operation, self.step.values]], sort_keys=True
        )
        return hashlib.sha256(values.encode()).hexdigest()[:24]


@dataclass(frozen=True, slots=True)
class Comparison:
    """What differs, how many things are the same, and sentences on what can't be used."""

    differing: tuple[DifferingObject, ...]
    same: int
    unusable: tuple[str, ...]

    def of(self, difference: Difference) -> list[DifferingObject]:
        """Return what differs in one way."""
        return [entry for entry in self.differing if entry.difference is difference]


def compare(file: Mapping[str, Any], current: Mapping[str, Any], vhost: str | None) -> Comparison:
    """Compare a definitions file with those of a vhost, or of a whole broker where `vhost` is None."""
    differing: list[DifferingObject] = []
    unusable: list[str] = []
    same = 0
    for part, name in ((_OF_BROKER | _OF_VHOST) if vhost is None else _OF_VHOST).items():
        operation = OPERATIONS[name]
        in_file = _values(operation, file.get(part), vhost, unusable)
        present = _values(operation, current.get(part), vhost, [])
        for identity, values in in_file.items():
            now = present.get(identity)
            if now == values:
                same += 1
                continue
            kind = Difference.NEW if now is None else Difference.CONFLICT if name in _IMMUTABLE else Difference.CHANGED
            differing.append(
                _differing(kind, operation, values, Step(name, values), vhost, _changes(operation, now, values))
            )
        deletion = _deletion(operation)
        for identity in sorted(present.keys() - in_file.keys()):
            values = present[identity]
            step = None
            if deletion is not None:
                step = Step(deletion.name, {field.name: values[field.name] for field in deletion.fields})
            differing.append(_differing(Difference.ONLY_THERE, operation, values, step, vhost))
    return Comparison(tuple(differing), same, tuple(unusable))


def _differing(
    kind: Difference,
    operation: Operation,
    values: Mapping[str, Any],
    step: Step | None,
    vhost: str | None,
    changes: tuple[tuple[str, str, str], ...] = (),
) -> DifferingObject:
    name = subject_of(values)
    if values.get("routing_key") or values.get("exchange"):
        name += f" ({values.get('routing_key') or values['exchange']})"
    if vhost is None and values.get("vhost") not in {None, name}:
        name += f" in {values['vhost']}"
    return DifferingObject(kind, step, operation.kind.replace("_", " "), name, changes)


def _deletion(operation: Operation) -> Operation | None:
    """Return what deletes a thing; None for a vhost, which takes all of its queues with it."""
    return OPERATIONS[operation.undo] if operation.undo != operation.name else None


def _values(operation: Operation, records: object, vhost: str | None, unusable: list[str]) -> dict[str, dict[str, Any]]:
    """Return the values of each thing by what tells it from others."""
    by_identity = {}
    names = [field.name for field in (_deletion(operation) or operation).fields if field in operation.fields]
    for record in records if isinstance(records, Sequence) and not isinstance(records, str) else ():
        if not isinstance(record, Mapping) or (vhost is not None and record.get("vhost", vhost) != vhost):
            continue
        entry = _plain(operation, record) | ({"vhost": vhost} if vhost is not None else {})
        entered = {
            field.name: entry[key]
            for field in operation.fields
            if entry.get(key := "vhost" if field.name == "vhost" else field.key or field.name) is not None
        }
        try:
            values = operation.read(entered)
        except InvalidValuesError as error:
            unusable.append(f"{operation.kind.replace('_', ' ')} {record.get('name', '')}: {error}")
            continue
        if operation.undo == operation.name:
            names = ["vhost"]
        by_identity[json.dumps([values[name] for name in names], sort_keys=True)] = values
    return by_identity


def _plain(operation: Operation, record: Mapping[str, Any]) -> dict[str, Any]:
    """Return a record of a file as the operation's call takes it."""
    plain = dict(record)
    if operation.kind == "vhost":
        metadata = record.get("metadata")
        plain |= {"vhost": record.get("name"), **(metadata if isinstance(metadata, Mapping) else {})}
    if isinstance(plain.get("tags"), list):
        plain["tags"] = ",".join(map(str, plain["tags"]))
    return {key: value for key, value in plain.items() if value != "undefined"}


def _flat(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return values with those of objects, such as arguments, beside the others."""
    inner = {key: member for value in values.values() if isinstance(value, Mapping) for key, member in value.items()}
    return {name: value for name, value in values.items() if not isinstance(value, Mapping)} | inner


def _changes(
    operation: Operation, now: Mapping[str, Any] | None, in_file: Mapping[str, Any]
) -> tuple[tuple[str, str, str], ...]:
    if now is None:
        # What is left out is as usual.
        usual = {field.name: field.default for field in operation.fields}
        unusual = {name: value for name, value in in_file.items() if name not in _IN_NAME and value != usual.get(name)}
        return tuple((name, "", new) for name, _, new in _differences({}, _flat(unusual)))
    return tuple(dict.fromkeys(_differences(now, in_file)))


def _differences(now: Mapping[str, Any], in_file: Mapping[str, Any]) -> Iterable[tuple[str, str, str]]:
    for name in sorted({*now, *in_file}):
        old, new = now.get(name), in_file.get(name)
        if isinstance(old, Mapping) and isinstance(new, Mapping):
            yield from _differences(old, new)
        elif old != new and name in _PASSWORD:
            yield "password", "one" if old else "", "another" if old else "as a hash"
        elif old != new:
            yield name, _text(old), _text(new)


def _text(value: Any) -> str:
    return "none" if value in (None, "") else value if isinstance(value, str) else json.dumps(value)
