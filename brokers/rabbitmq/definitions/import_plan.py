"""The calls that resolve a list of differences, and the steps that undo them.

Records go to RabbitMQ's own import endpoint in chunks. Policy changes and deletions can destroy messages, so each of
them is a step of its own, which the step runner counts and checks.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from brokers.rabbitmq.definitions.comparison import Difference, Status
from brokers.rabbitmq.definitions.sections import (
    PARAMETERS,
    PERMISSIONS,
    POLICIES,
    SECTIONS,
    TOPIC_PERMISSIONS,
    USERS,
    VHOSTS,
    Record,
    Section,
)
from brokers.rabbitmq.definitions.settings import settings_of, vhost_tags
from brokers.rabbitmq.operations.operation import Read, Step

# Records per call. Creating a vhost or starting a shovel takes much longer than the rest.
_CHUNK_SIZES: Final = {VHOSTS: 20, PARAMETERS: 50}
_CHUNK_SIZE: Final = 500
# Well below RabbitMQ's default limit for a request body.
_CHUNK_BYTES: Final = 2_000_000


@dataclass(frozen=True, slots=True)
class Batch:
    """One call: a `step` for a single difference, or else a chunk of records of one section."""

    differences: tuple[Difference, ...]
    step: Step | None = None

    @property
    def label(self) -> str:
        """What the call is about."""
        first, count = self.differences[0], len(self.differences)
        return f"{first.section.label} {first.name}" if count == 1 else f"{count:,} {first.section.plural}"

    def undo_steps(self) -> list[Step]:
        """Return the steps that undo a chunk."""
        return [step for difference in reversed(self.differences) for step in _undo_steps(difference)]


def plan_import(differences: Sequence[Difference]) -> list[Batch]:
    """Return the calls in order: first what is new or changed, and then the deletions, dependents first."""
    writes = [difference for difference in differences if difference.record is not None]
    batches: list[Batch] = []
    for section in SECTIONS.values():
        if section is POLICIES:
            # The highest priority first, so that no policy applies to a queue only until the next step.
            policies = sorted(filter(_is_policy, writes), key=lambda policy: -_priority(policy.subject))
            batches += [Batch((policy,), _set_step(policy.section, policy.subject)) for policy in policies]
        else:
            batches += _chunks([write for write in writes if write.section is section and not _is_policy(write)])
    extras = [difference for difference in differences if difference.record is None]
    order = list(reversed(SECTIONS.values()))
    # Operator policies go with the policies, the lowest priority first.
    extras.sort(
        key=lambda extra: (
            (order.index(POLICIES), _priority(extra.subject)) if _is_policy(extra) else (order.index(extra.section), 0)
        )
    )
    return batches + [Batch((extra,), _delete_step(extra.section, extra.subject)) for extra in extras]


def restore_user_steps(read: Read, user: Record) -> list[Step]:
    """Return the steps that restore a user with the permissions that RabbitMQ deletes along with it."""
    steps = [_set_step(USERS, user)]
    for section, path in ((PERMISSIONS, "permissions"), (TOPIC_PERMISSIONS, "topic-permissions")):
        steps += [_set_step(section, row) for row in read("users", user["name"], path) or ()]
    return steps


def describe_undo(differences: Sequence[Difference]) -> str:
    """Return what undoing an import does and doesn't restore."""
    sentences = ["Undo restores the previous definitions, but not deleted messages."]
    if any(difference.section is VHOSTS and difference.status is Status.NEW for difference in differences):
        sentences.append("New vhosts are not deleted.")
    if any(
        difference.section is USERS
        and difference.record is not None
        and difference.current is not None
        and difference.record["limits"].keys() - difference.current["limits"].keys()
        for difference in differences
    ):
        sentences.append("Limits added to an existing user are not removed.")
    return " ".join(sentences)


def _chunks(differences: Sequence[Difference]) -> Iterator[Batch]:
    chunk: list[Difference] = []
    size = 0
    for difference in differences:
        length = len(json.dumps(difference.record))
        if chunk and (len(chunk) == _CHUNK_SIZES.get(difference.section, _CHUNK_SIZE) or size + length > _CHUNK_BYTES):
            yield Batch(tuple(chunk))
            chunk, size = [], 0
        chunk.append(difference)
        size += length
    if chunk:
        yield Batch(tuple(chunk))


def _is_policy(difference: Difference) -> bool:
    return difference.section is POLICIES or difference.subject.get("component") == "operator_policy"


def _priority(record: Record) -> int:
    priority = record.get("value", record).get("priority")
    return priority if isinstance(priority, int) else 0


def _names(section: Section, record: Record) -> tuple[str, dict[str, Any]]:
    """Return the kind of operation for a record, and the values that name its object."""
    if record.get("component") == "operator_policy":
        return "operator_policy", {"vhost": record["vhost"], "name": record["name"]}
    if section is VHOSTS:
        return "vhost", {"vhost": record["name"]}
    return section.kind, {key: record[key] for key in section.keys}


def _delete_step(section: Section, record: Record) -> Step:
    kind, names = _names(section, record)
    return Step(f"{kind}.delete", names)


def _set_step(section: Section, record: Record) -> Step:
    kind, names = _names(section, record)
    body = {key: value for key, value in record.items() if key not in section.keys or key == "exchange"}
    return Step(f"{kind}.set", names, record["value"] if kind == "operator_policy" else body)


def _undo_steps(difference: Difference) -> list[Step]:
    section, old = difference.section, difference.current
    if old is None:
        return [] if section is VHOSTS else [_delete_step(section, difference.subject)]
    if section is not VHOSTS:
        return [_set_step(section, old)]
    settings, names = settings_of(section, old), {"vhost": old["name"]}
    protected = settings.pop("protected_from_deletion")
    settings["tags"] = ",".join(vhost_tags(old))
    # 3.10 reads the second key.
    settings["defaultqueuetype"] = settings.setdefault("default_queue_type", "classic")
    steps = [Step("vhost.set", names, settings)]
    if any(change.setting == "protected_from_deletion" for change in difference.changes):
        steps.append(Step("vhost.protect" if protected else "vhost.unprotect", names))
    return steps
