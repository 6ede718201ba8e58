"""How a definitions file differs from a broker, by what RabbitMQ would make of each record. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from brokers.rabbitmq.definitions.document import Definitions, LeftOut, read_definitions
from brokers.rabbitmq.definitions.sections import (
    BINDINGS,
    EXCHANGES,
    GLOBAL_PARAMETERS,
    PARAMETERS,
    PERMISSIONS,
    QUEUES,
    SECTIONS,
    TOPIC_PERMISSIONS,
    USERS,
    VHOSTS,
    Identity,
    Record,
    Section,
    canonical,
)
from brokers.rabbitmq.definitions.settings import (
    QUEUE_TYPE,
    Change,
    changes_between,
    describe_new,
    queue_type,
    vhost_settings,
)
from brokers.rabbitmq.errors import quoted
from brokers.rabbitmq.policy import version_numbers

_RESERVED: Final = "amq."
# Global parameters that belong to one cluster. Up to 3.12 an export has them.
_INTERNAL_PARAMETERS: Final = ("internal", "imported_definition_hash_value")
_MIRRORING_KEYS: Final = frozenset(
    {"ha-mode", "ha-params", "ha-sync-mode", "ha-sync-batch-size", "ha-promote-on-shutdown", "ha-promote-on-failure"}
)
# The first version that does each of these.
_REJECTS_MIRRORING: Final = (4, 0)
_EXPORTS_VHOST_SETTINGS: Final = (3, 13)
_IMPORTS_DEFAULT_QUEUE_TYPE: Final = (3, 11)
_PROTECTS_VHOSTS: Final = (4, 0, 6)
_RESETS_DEFAULT_QUEUE_TYPE: Final = (4, 1, 1)


class Status(StrEnum):
    """How an object differs. A conflict is a queue or exchange that exists with other settings."""

    CONFLICT = "conflict"
    NEW = "new"
    CHANGED = "changed"
    EXTRA = "extra"


@dataclass(frozen=True, slots=True)
class Difference:
    """One object that differs: `record` is what the file has, `current` what the broker has."""

    status: Status
    section: Section
    record: Record | None
    current: Record | None
    changes: tuple[Change, ...] = ()

    @property
    def subject(self) -> Record:
        """The record that names the object."""
        return self.record or self.current or {}

    @property
    def name(self) -> str:
        """The object's name, without its vhost."""
        return self.section.describe(self.subject)

    @property
    def vhost(self) -> str | None:
        """The object's vhost, None for users, vhosts and global parameters."""
        return self.subject.get("vhost")

    @property
    def can_apply(self) -> bool:
        """An import can resolve it. An import never deletes a vhost."""
        return self.status is not Status.CONFLICT and (self.status, self.section) != (Status.EXTRA, VHOSTS)

    @property
    def key(self) -> str:
        """A digest that changes if either side of the difference changes."""
        return hashlib.sha256(canonical([self.section.name, self.record, self.current]).encode()).hexdigest()[:24]


@dataclass(frozen=True, slots=True)
class Target:
    """The definitions that a file is compared with, for one `vhost` or, with None, for a whole broker.

    `own_users` are the users that Warren signs in as. `parameters` is False for a user who may not manage them. With
    `is_broker` False the definitions are a second file, so nothing is checked against a broker's rules.
    """

    document: Mapping[str, Any]
    vhost: str | None
    default_queue_type: str = "classic"
    own_users: frozenset[str] = frozenset()
    parameters: bool = True
    is_broker: bool = True


@dataclass(slots=True)
class Comparison:
    """The differences in import order, the equal objects, and the parts of the file that are left out."""

    differences: list[Difference] = field(default_factory=list)
    matching: set[tuple[Section, Identity]] = field(default_factory=set)
    left_out: list[LeftOut] = field(default_factory=list)

    @property
    def same(self) -> int:
        """The number of objects that are equal on both sides."""
        return len(self.matching)

    def with_status(self, *statuses: Status) -> list[Difference]:
        """Return the differences of some kinds."""
        return [difference for difference in self.differences if difference.status in statuses]

    @property
    def problems(self) -> list[LeftOut]:
        """What the file asks for and the broker can't get."""
        return [entry for entry in self.left_out if entry.problem]


def compare(document: Mapping[str, Any], target: Target, from_vhost: str | None = None) -> Comparison:
    """Compare a definitions document with a target. Raises VhostChoiceError."""
    file = read_definitions(document, target.vhost, from_vhost)
    current = read_definitions(target.document, target.vhost, None if target.is_broker else from_vhost)
    return _Comparer(file, current, target).run()


class _Comparer:
    def __init__(self, file: Definitions, current: Definitions, target: Target) -> None:
        self.file, self.current, self.target = file, current, target
        self.version = version_numbers(current.version) if target.is_broker else ()
        self.result = Comparison(left_out=list(file.left_out))
        # What exists after the import, filled section by section.
        self.existing = {section: set(records) for section, records in current.records.items()}
        self.default_types: dict[str, str | None] = {
            name: vhost_settings(record).get("default_queue_type")
            for (name,), record in current.records[VHOSTS].items()
        }
        if target.vhost is not None:
            metadata = target.document.get("metadata")
            self.existing[VHOSTS].add((target.vhost,))
            if isinstance(metadata, dict):
                self.default_types[target.vhost] = queue_type(metadata.get("default_queue_type"))

    def run(self) -> Comparison:
        if not self.target.is_broker:
            self.result.left_out += [
                LeftOut(f"{entry.what} (second file)", entry.reason, entry.problem) for entry in self.current.left_out
            ]
        for section in SECTIONS.values():
            for identity, record in self.file.records[section].items():
                self._compare(section, record, self.current.records[section].get(identity))
            self.result.differences += self._extras(section)
        return self.result

    def _compare(self, section: Section, record: Record, current: Record | None) -> None:
        if section is PARAMETERS and not self.target.parameters:
            reason = "Parameters require the administrator role on the whole broker."
            self._leave_out(section, record, reason, problem=True)
            return
        expected = self._expected(section, record, current)
        changes = () if current is None else changes_between(section, current, expected)
        if current is not None and not changes:
            self.result.matching.add((section, section.identity(record)))
        elif self.target.is_broker and (reason := self._ignored(section, record)):
            self._leave_out(section, record, reason)
        elif self.target.is_broker and (reason := self._rejected(section, record)):
            self._leave_out(section, record, reason, problem=True)
        elif current is None:
            self.existing[section].add(section.identity(record))
            self.result.differences.append(
                Difference(Status.NEW, section, record, None, describe_new(section, expected))
            )
        else:
            status = Status.CONFLICT if section.immutable else Status.CHANGED
            self.result.differences.append(Difference(status, section, record, current, changes))

    def _leave_out(self, section: Section, record: Record, reason: str, *, problem: bool = False) -> None:
        self.result.left_out.append(LeftOut(self.file.name_of(section, record), reason, problem))

    def _expected(self, section: Section, record: Record, current: Record | None) -> Record:
        """Return the record that the broker would export after importing a record."""
        if section is VHOSTS:
            expected = self._expected_vhost(record, current)
            self.default_types[record["name"]] = vhost_settings(expected).get("default_queue_type")
            return expected
        if section is USERS and current is not None and self.target.is_broker:
            return {**record, "limits": current["limits"] | record["limits"]}
        if section is QUEUES and record != current and queue_type(record["arguments"].get(QUEUE_TYPE)) is None:
            # Only classic queues can be transient or auto-delete, so RabbitMQ falls back to that type.
            default = self.default_types.get(record["vhost"]) or self.target.default_queue_type
            kind = default if record["durable"] and not record["auto_delete"] else "classic"
            if self.version and self.version < _IMPORTS_DEFAULT_QUEUE_TYPE:
                # The queue has the default type only if a client has declared it.
                declared = current is not None and current["arguments"].get(QUEUE_TYPE) == kind
                kind = kind if declared else "classic"
            return {**record, "arguments": {**record["arguments"], QUEUE_TYPE: kind}}
        return record

    def _expected_vhost(self, record: Record, current: Record | None) -> Record:
        # Versions that can protect a vhost apply its metadata last, over the top-level keys.
        overrides = {
            key: value for key, value in record["metadata"].items() if key in ("description", "tags") and value
        }
        settings = vhost_settings(record | overrides if self.version >= _PROTECTS_VHOSTS else record)
        if self.version and self.version < _PROTECTS_VHOSTS and settings.pop("protected_from_deletion", None):
            what = f"deletion protection of vhost {record['name']}"
            self.result.left_out.append(LeftOut(what, f"RabbitMQ {self.current.version} doesn’t have this feature."))
        if current is not None:
            if self.version < _EXPORTS_VHOST_SETTINGS and record == {"name": record["name"], "metadata": {}}:
                return current  # this is how such a version exports every vhost
            kept = vhost_settings(current)
            default = self.target.default_queue_type
            if self.version >= _RESETS_DEFAULT_QUEUE_TYPE and "default_queue_type" in kept:
                kept["default_queue_type"] = default
            elif "default_queue_type" not in kept and settings.get("default_queue_type") == default:
                del settings["default_queue_type"]
            settings = settings if not self.target.is_broker else kept | settings
        return {"name": record["name"], "tracing": settings.pop("tracing", None), "metadata": settings}

    def _ignored(self, section: Section, record: Record) -> str:
        """Return why a record is skipped on purpose, or an empty string."""
        name = record.get("name", "")
        if section.immutable and (not name or name.startswith(_RESERVED)):
            return "This name is reserved. RabbitMQ’s own import also skips it."
        if section is USERS and name in self.target.own_users:
            return "Warren signs in as this user. Change the user under Access."
        if section is GLOBAL_PARAMETERS and name.startswith(_INTERNAL_PARAMETERS):
            return "This parameter is internal to the cluster that exported the file."
        if section is BINDINGS and not record["source"]:
            return "Every queue is bound to the default exchange by its name, and no other binding is possible."
        if section is BINDINGS and _binds_temporary_queue(record) and self._missing(section, record):
            return "Bindings to server-named queues can’t be imported."
        return ""

    def _rejected(self, section: Section, record: Record) -> str:
        """Return why the broker would reject a record or drop it silently, or an empty string."""
        if missing := self._missing(section, record):
            return f"Requires {missing}, which is neither on the broker nor being imported."
        policy = record["value"] if record.get("component") == "operator_policy" else record
        keys = sorted(_MIRRORING_KEYS.intersection(policy.get("definition", ())))
        if keys and self.version >= _REJECTS_MIRRORING:
            return (
                f"RabbitMQ {self.current.version} rejects {', '.join(keys)}: classic queue mirroring was removed "
                "in 4.0. Remove these keys from the policy, and use quorum queues for replication."
            )
        return ""

    def _missing(self, section: Section, record: Record) -> str:
        """Return an object that the record depends on and that won't exist, or an empty string."""
        needs: list[tuple[Section, tuple[str, ...]]] = [(VHOSTS, (record["vhost"],))] if "vhost" in record else []
        if section in (PERMISSIONS, TOPIC_PERMISSIONS):
            needs.append((USERS, (record["user"],)))
        if section is BINDINGS:
            destination = QUEUES if record["destination_type"] == "queue" else EXCHANGES
            needs += [
                (EXCHANGES, (record["vhost"], record["source"])),
                (destination, (record["vhost"], record["destination"])),
            ]
        for kind, identity in needs:
            # An export doesn't list the built-in exchanges.
            built_in = kind is EXCHANGES and identity[-1].startswith(_RESERVED)
            if identity not in self.existing[kind] and not built_in:
                return f"{kind.label} {quoted(identity[-1])}"
        return ""

    def _extras(self, section: Section) -> Iterator[Difference]:
        if section is PARAMETERS and not self.target.parameters:
            return
        # A file that has an invalid record for an object doesn't ask for that object to be deleted.
        invalid = {entry.what for entry in self.file.left_out if entry.problem}
        current = self.current.records[section]
        for identity in sorted(current.keys() - self.file.records[section].keys()):
            record = current[identity]
            mentioned = invalid and self.file.name_of(section, record) in invalid
            if not mentioned and not (self.target.is_broker and self._is_built_in(section, record)):
                yield Difference(Status.EXTRA, section, None, record)

    def _is_built_in(self, section: Section, record: Record) -> bool:
        """Return whether the broker or Warren needs an object, so that a file doesn't have to list it."""
        name = record.get("name", "")
        if section is VHOSTS:
            return bool(name == "/")
        if section is GLOBAL_PARAMETERS:
            return name in {"cluster_name", "cluster_tags"} or bool(name.startswith(_INTERNAL_PARAMETERS))
        if section in (USERS, PERMISSIONS):
            return record.get("user", name) in self.target.own_users
        if section is BINDINGS:
            return not record["source"] or _binds_temporary_queue(record)
        return section.immutable and (not name or name.startswith(_RESERVED))


def _binds_temporary_queue(binding: Record) -> bool:
    return bool(binding["destination_type"] == "queue" and binding["destination"].startswith(_RESERVED))
