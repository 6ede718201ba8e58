"""Plans the API calls for a definitions import, and the steps to undo it.

Most records are imported in batches. Changing a policy or deleting an object can destroy messages, so those operations
are checked and applied one at a time.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from brokers.rabbitmq.definitions.comparison import Difference, Status
from brokers.rabbitmq.definitions.sections import (
    BINDINGS,
    EXCHANGES,
    PARAMETERS,
    PERMISSIONS,
    POLICIES,
    QUEUES,
    SECTIONS,
    TOPIC_PERMISSIONS,
    USERS,
    VHOSTS,
    Record,
    Section,
)
from brokers.rabbitmq.definitions.settings import flatten_settings, get_vhost_tags
from brokers.rabbitmq.operations.operation import Read, Step

# Records per call. Creating a vhost or starting a shovel takes much longer than the rest.
_CHUNK_SIZES: Final = {VHOSTS: 20, PARAMETERS: 50}
_DECLARATIONS: Final = {QUEUES: "queue.declare", EXCHANGES: "exchange.declare", BINDINGS: "binding.add"}
_CHUNK_SIZE: Final = 500
# Well below RabbitMQ's default limit for a request body.
_CHUNK_BYTES: Final = 2_000_000


@dataclass(frozen=True, slots=True)
class Batch:
    """One API call, which imports several objects of the same kind or, if `step` is set, runs that operation."""

    differences: tuple[Difference, ...]
    step: Step | None = None

    @property
    def label(self) -> str:
        """A short description, such as `queue orders` or `12 queues`."""
        first, count = self.differences[0], len(self.differences)
        return f"{first.section.label} {first.name}" if count == 1 else f"{count:,} {first.section.plural_label}"

    def build_undo_steps(self) -> list[Step]:
        return [step for difference in reversed(self.differences) for step in _build_undo_operations(difference)]


def plan_import(differences: Sequence[Difference]) -> list[Batch]:
    """Return an import's API calls in the order in which they must run.

    Deletions come last, and start with dependent objects, such as a binding before its queue.
    """
    writes = [difference for difference in differences if difference.record is not None]
    routes = _find_dead_letter_routes(writes)
    early = {route.key for route in routes}
    writes = [write for write in writes if write.key not in early] if early else writes
    batches: list[Batch] = []
    for section in SECTIONS.values():
        if section is POLICIES:
            # A queue would drop its dead letters until the new dead-letter exchange is bound.
            for part in (QUEUES, BINDINGS):
                batches += _split_into_batches([route for route in routes if route.section is part])
            # Set the highest priority first, so that no policy applies to a queue only temporarily.
            policies = sorted(filter(_is_policy, writes), key=lambda policy: -_get_priority(policy.object_definition))
            batches += [
                Batch((policy,), _build_create_or_update_operation(policy.section, policy.object_definition))
                for policy in policies
            ]
        else:
            batches += _split_into_batches(
                [write for write in writes if write.section is section and not _is_policy(write)]
            )
    extras = [difference for difference in differences if difference.record is None]
    order = list(reversed(SECTIONS.values()))
    # Delete operator policies along with the other policies, lowest priority first.
    extras.sort(
        key=lambda extra: (
            (order.index(POLICIES), _get_priority(extra.object_definition))
            if _is_policy(extra)
            else (order.index(extra.section), 0)
        )
    )
    return batches + [
        Batch((extra,), _build_delete_operation(extra.section, extra.object_definition)) for extra in extras
    ]


def list_import_steps(differences: Sequence[Difference]) -> list[Step]:
    """Return the operations that an import amounts to, for predicting what it would destroy."""
    steps: list[Step] = []
    for batch in plan_import(differences):
        if batch.step is None:
            steps += filter(None, (convert_to_step(one.section, one.object_definition) for one in batch.differences))
        else:
            steps.append(batch.step)
    return steps


def convert_to_step(section: Section, record: Record) -> Step | None:
    """Return the operation that equals importing a normalized record, or None if the record can't affect messages."""
    if section in _DECLARATIONS:
        return Step(_DECLARATIONS[section], record)
    return _build_create_or_update_operation(section, record) if section in (POLICIES, PARAMETERS) else None


def plan_user_restore(read: Read, user: Record) -> list[Step]:
    """Return the operations that would undo deleting a user, including restoring the user's permissions."""
    steps = [_build_create_or_update_operation(USERS, user)]
    for section, path in ((PERMISSIONS, "permissions"), (TOPIC_PERMISSIONS, "topic-permissions")):
        steps += [_build_create_or_update_operation(section, row) for row in read("users", user["name"], path) or ()]
    return steps


def describe_what_undo_restores(differences: Sequence[Difference]) -> str:
    details = ["Undo restores the previous definitions, but not deleted messages."]
    if any(difference.section is VHOSTS and difference.status is Status.NEW for difference in differences):
        details.append("New vhosts are not deleted.")
    if any(
        difference.section is USERS
        and difference.record is not None
        and difference.current is not None
        and difference.record["limits"].keys() - difference.current["limits"].keys()
        for difference in differences
    ):
        details.append("Limits added to an existing user are not removed.")
    return " ".join(details)


def _find_dead_letter_routes(writes: Sequence[Difference]) -> list[Difference]:
    """Return the bindings of the dead-letter exchanges that the imported policies name, and those bindings' queues."""
    exchanges = {
        (write.vhost, exchange)
        for write in writes
        if write.section is POLICIES
        and isinstance(exchange := write.object_definition["definition"].get("dead-letter-exchange"), str)
    }
    bindings = [
        write
        for write in writes
        if write.section is BINDINGS and (write.vhost, write.object_definition["source"]) in exchanges
    ]
    bound = {(binding.vhost, binding.object_definition["destination"]) for binding in bindings}
    queues = [
        write for write in writes if write.section is QUEUES and (write.vhost, write.object_definition["name"]) in bound
    ]
    return queues + bindings


def _split_into_batches(differences: Sequence[Difference]) -> Iterator[Batch]:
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
    return difference.section is POLICIES or difference.object_definition.get("component") == "operator_policy"


def _get_priority(record: Record) -> int:
    priority = record.get("value", record).get("priority")
    return priority if isinstance(priority, int) else 0


def _get_kind_and_identity(section: Section, record: Record) -> tuple[str, dict[str, Any]]:
    """Return a record's kind, such as `queue`, and its identifying fields, such as vhost and name."""
    if record.get("component") == "operator_policy":
        return "operator_policy", {"vhost": record["vhost"], "name": record["name"]}
    if section is VHOSTS:
        return "vhost", {"vhost": record["name"]}
    return section.kind, {key: record[key] for key in section.keys}


def _build_delete_operation(section: Section, record: Record) -> Step:
    kind, names = _get_kind_and_identity(section, record)
    return Step(f"{kind}.delete", names)


def _build_create_or_update_operation(section: Section, record: Record) -> Step:
    kind, names = _get_kind_and_identity(section, record)
    body = {key: value for key, value in record.items() if key not in section.keys or key == "exchange"}
    return Step(f"{kind}.set", names, record["value"] if kind == "operator_policy" else body)


def _build_undo_operations(difference: Difference) -> list[Step]:
    section, old = difference.section, difference.current
    if old is None:
        return [] if section is VHOSTS else [_build_delete_operation(section, difference.object_definition)]
    if section is not VHOSTS:
        return [_build_create_or_update_operation(section, old)]
    settings, names = flatten_settings(section, old), {"vhost": old["name"]}
    protected = settings.pop("protected_from_deletion")
    settings["tags"] = ",".join(get_vhost_tags(old))
    # 3.10 reads the second key.
    settings["defaultqueuetype"] = settings.setdefault("default_queue_type", "classic")
    steps = [Step("vhost.set", names, settings)]
    if any(change.setting == "protected_from_deletion" for change in difference.changes):
        steps.append(Step("vhost.protect" if protected else "vhost.unprotect", names))
    return steps
