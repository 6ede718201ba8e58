"""Compares a definitions file with a broker, based on how RabbitMQ would import each record."""

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final

from brokers.rabbitmq.definitions.document import Definitions, SkippedEntry, read_definitions
from brokers.rabbitmq.definitions.sections import (
    BINDINGS,
    EXCHANGES,
    GLOBAL_PARAMETERS,
    PARAMETERS,
    PERMISSIONS,
    POLICIES,
    QUEUES,
    SECTIONS,
    TOPIC_PERMISSIONS,
    USERS,
    VHOSTS,
    Identity,
    Record,
    Section,
    to_canonical_json,
)
from brokers.rabbitmq.definitions.settings import (
    QUEUE_TYPE,
    Change,
    describe_invalid_argument,
    diff_records,
    get_vhost_settings,
    list_non_default_settings,
    normalize_queue_type,
)
from brokers.rabbitmq.definitions.users import keep_password
from brokers.rabbitmq.errors import quote_name
from brokers.rabbitmq.policies.copies import is_permanent_policy
from brokers.rabbitmq.versions import parse_version_numbers

_RESERVED: Final = "amq."
# Cluster-specific global parameters. Exports include them up to 3.12.
_INTERNAL_PARAMETERS: Final = ("internal", "imported_definition_hash_value")
_MIRRORING_KEYS: Final = frozenset(
    {"ha-mode", "ha-params", "ha-sync-mode", "ha-sync-batch-size", "ha-promote-on-shutdown", "ha-promote-on-failure"}
)
# The first RabbitMQ version with each behavior.
_REJECTS_MIRRORING: Final = (4, 0)
_EXPORTS_VHOST_SETTINGS: Final = (3, 13)
_IMPORTS_DEFAULT_QUEUE_TYPE: Final = (3, 11)
_PROTECTS_VHOSTS: Final = (4, 0, 6)
_RESETS_DEFAULT_QUEUE_TYPE: Final = (4, 1, 1)


class Status(StrEnum):
    """The way in which an object differs between a definitions file and the broker.

    `CONFLICT` means that a queue or exchange already exists with different settings.
    """

    CONFLICT = "conflict"
    NEW = "new"
    CHANGED = "changed"
    EXTRA = "extra"


@dataclass(frozen=True, slots=True)
class Difference:
    """An object that differs between the file (`record`) and the broker (`current`)."""

    status: Status
    section: Section
    record: Record | None
    current: Record | None
    changes: tuple[Change, ...] = ()

    @property
    def object_definition(self) -> Record:
        """The object's definition from the file, or from the broker if the file doesn't contain the object."""
        return self.record or self.current or {}

    @property
    def name(self) -> str:
        """The object's name, without its vhost."""
        return self.section.get_display_name(self.object_definition)

    @property
    def vhost(self) -> str | None:
        """The object's vhost, or None for users, vhosts and global parameters."""
        return self.object_definition.get("vhost")

    @property
    def can_apply(self) -> bool:
        """Whether an import can resolve this difference. Imports never fix conflicts or delete vhosts."""
        return self.status is not Status.CONFLICT and (self.status, self.section) != (Status.EXTRA, VHOSTS)

    @property
    def key(self) -> str:
        """A hash of this difference, which changes if the object is edited in the file or on the broker."""
        text = to_canonical_json([self.section.name, self.record, self.current])
        return hashlib.sha256(text.encode()).hexdigest()[:24]


@dataclass(frozen=True, slots=True)
class Target:
    """The existing definitions that a definitions file is compared with, usually those of a broker.

    - `vhost` is None if the definitions cover a whole broker.
    - `own_users` names the RabbitMQ users that Warren signs in as.
    - `parameters` is true if the user is allowed to manage runtime parameters.
    - `is_broker` is false when comparing two files, which skips the checks for records that RabbitMQ would reject.
    """

    document: Mapping[str, Any]
    vhost: str | None
    default_queue_type: str = "classic"
    own_users: frozenset[str] = frozenset()
    parameters: bool = True
    is_broker: bool = True


@dataclass(slots=True)
class Comparison:
    """The result of comparing a definitions file with a broker. Differences are listed in import order."""

    differences: list[Difference] = field(default_factory=list)
    matching: set[tuple[Section, Identity]] = field(default_factory=set)
    left_out: list[SkippedEntry] = field(default_factory=list)
    # The sections that the file has, even as an empty list.
    listed_sections: frozenset[str] = frozenset()

    @property
    def unchanged_count(self) -> int:
        return len(self.matching)

    def filter_by_status(self, *statuses: Status) -> list[Difference]:
        return [difference for difference in self.differences if difference.status in statuses]

    def omit_permanent_policies(self) -> Comparison:
        """An import can restore a policy that Warren has removed, but its absence is not drift."""
        kept = [one for one in self.differences if not _is_permanent_policy(one.section, one.object_definition)]
        return replace(self, differences=kept)

    @property
    def unimportable_entries(self) -> list[SkippedEntry]:
        return [entry for entry in self.left_out if entry.problem]


def compare_definitions(document: Mapping[str, Any], target: Target, from_vhost: str | None = None) -> Comparison:
    """Compare a definitions file with the existing definitions in `target`.

    Raises VhostChoiceError if the user must first choose a source or target vhost.
    """
    file = read_definitions(document, target.vhost, from_vhost)
    current = read_definitions(target.document, target.vhost, None if target.is_broker else from_vhost)
    listed = frozenset(name for name in SECTIONS if document.get(name) is not None)
    return replace(_Comparer(file, current, target).run(), listed_sections=listed)


class _Comparer:
    def __init__(self, file: Definitions, current: Definitions, target: Target) -> None:
        self.file, self.current, self.target = file, current, target
        self.version = parse_version_numbers(current.version) if target.is_broker else ()
        self.result = Comparison(left_out=list(file.left_out))
        # The objects that will exist after the import, updated section by section.
        self.existing = {section: set(records) for section, records in current.records.items()}
        self.default_types: dict[str, str | None] = {
            name: get_vhost_settings(record).get("default_queue_type")
            for (name,), record in current.records[VHOSTS].items()
        }
        if target.vhost is not None:
            metadata = target.document.get("metadata")
            self.existing[VHOSTS].add((target.vhost,))
            if isinstance(metadata, dict):
                self.default_types[target.vhost] = normalize_queue_type(metadata.get("default_queue_type"))

    def run(self) -> Comparison:
        if not self.target.is_broker:
            self.result.left_out += [
                SkippedEntry(f"{entry.what} (second file)", entry.reason, entry.problem)
                for entry in self.current.left_out
            ]
        for section in SECTIONS.values():
            for identity, record in self.file.records[section].items():
                self._compare_record(section, record, self.current.records[section].get(identity))
            self.result.differences += self._find_objects_only_on_broker(section)
        return self.result

    def _compare_record(self, section: Section, record: Record, current: Record | None) -> None:
        if section is PARAMETERS and not self.target.parameters:
            reason = "Parameters require the administrator role on the whole broker."
            self._skip_record(section, record, reason, problem=True)
            return
        if (
            section is USERS
            and current is not None
            and self.target.is_broker
            and self.file.omits_password[record["name"]]
        ):
            record = keep_password(record, current)
        expected = self._predict_record_after_import(section, record, current)
        changes = () if current is None else diff_records(section, current, expected)
        if current is not None and not changes:
            self.result.matching.add((section, section.get_record_identity(record)))
        elif _is_permanent_policy(section, record) and (current is not None or not self.target.is_broker):
            self._skip_record(section, record, "Warren maintains this policy.")
        elif self.target.is_broker and (reason := self._get_skip_reason(section, record)):
            self._skip_record(section, record, reason)
        elif self.target.is_broker and (reason := describe_invalid_argument(section, record)):
            what = self.file.describe_record(section, record)
            self.result.left_out.append(SkippedEntry(what, reason, problem=True, stops_import=True))
        elif self.target.is_broker and (reason := self._get_rejection_reason(section, record)):
            self._skip_record(section, record, reason, problem=True)
        elif current is None:
            self.existing[section].add(section.get_record_identity(record))
            self.result.differences.append(
                Difference(Status.NEW, section, record, None, list_non_default_settings(section, expected))
            )
        else:
            status = Status.CONFLICT if section.immutable else Status.CHANGED
            self.result.differences.append(Difference(status, section, record, current, changes))

    def _skip_record(self, section: Section, record: Record, reason: str, *, problem: bool = False) -> None:
        self.result.left_out.append(SkippedEntry(self.file.describe_record(section, record), reason, problem))

    def _predict_record_after_import(self, section: Section, record: Record, current: Record | None) -> Record:
        if section is VHOSTS:
            expected = self._predict_vhost_after_import(record, current)
            self.default_types[record["name"]] = get_vhost_settings(expected).get("default_queue_type")
            return expected
        if section is USERS and current is not None and self.target.is_broker:
            return {**record, "limits": current["limits"] | record["limits"]}
        if (
            section is QUEUES
            and record != current
            and normalize_queue_type(record["arguments"].get(QUEUE_TYPE)) is None
        ):
            # Only classic queues can be transient or auto-delete, so RabbitMQ falls back to that type.
            default = self.default_types.get(record["vhost"]) or self.target.default_queue_type
            kind = default if record["durable"] and not record["auto_delete"] else "classic"
            if self.version and self.version < _IMPORTS_DEFAULT_QUEUE_TYPE:
                # The queue has the default type only if a client has declared it.
                declared = current is not None and current["arguments"].get(QUEUE_TYPE) == kind
                kind = kind if declared else "classic"
            return {**record, "arguments": {**record["arguments"], QUEUE_TYPE: kind}}
        return record

    def _predict_vhost_after_import(self, record: Record, current: Record | None) -> Record:
        # Versions with vhost deletion protection apply the metadata last, overriding the top-level keys.
        overrides = {
            key: value for key, value in record["metadata"].items() if key in ("description", "tags") and value
        }
        settings = get_vhost_settings(record | overrides if self.version >= _PROTECTS_VHOSTS else record)
        if self.version and self.version < _PROTECTS_VHOSTS and settings.pop("protected_from_deletion", None):
            what = f"deletion protection of vhost {record['name']}"
            self.result.left_out.append(
                SkippedEntry(what, f"RabbitMQ {self.current.version} doesn’t have this feature.")
            )
        if current is not None:
            if self.version < _EXPORTS_VHOST_SETTINGS and record == {"name": record["name"], "metadata": {}}:
                return current  # older versions export every vhost without settings
            kept = get_vhost_settings(current)
            default = self.target.default_queue_type
            if self.version >= _RESETS_DEFAULT_QUEUE_TYPE and "default_queue_type" in kept:
                kept["default_queue_type"] = default
            elif "default_queue_type" not in kept and settings.get("default_queue_type") == default:
                del settings["default_queue_type"]
            settings = settings if not self.target.is_broker else kept | settings
        return {"name": record["name"], "metadata": settings}

    def _get_skip_reason(self, section: Section, record: Record) -> str:
        name = record.get("name", "")
        if section.immutable and (not name or name.startswith(_RESERVED)):
            return "This name is reserved. RabbitMQ’s own import also skips it."
        if section is USERS and name in self.target.own_users:
            return "Warren signs in as this user. Change the user under Access."
        if section is GLOBAL_PARAMETERS and name.startswith(_INTERNAL_PARAMETERS):
            return "This parameter is internal to the cluster that exported the file."
        if section is BINDINGS and not record["source"]:
            return "Every queue is bound to the default exchange by its name, and no other binding is possible."
        if (
            section is BINDINGS
            and _is_temporary_queue_binding(record)
            and self._find_missing_dependency(section, record)
        ):
            return "Bindings to server-named queues can’t be imported."
        return ""

    def _get_rejection_reason(self, section: Section, record: Record) -> str:
        """Return the reason why the broker would reject or ignore a record, or "" if there is none."""
        if missing := self._find_missing_dependency(section, record):
            return f"Requires {missing}, which is neither on the broker nor being imported."
        policy = record["value"] if record.get("component") == "operator_policy" else record
        keys = sorted(_MIRRORING_KEYS.intersection(policy.get("definition", ())))
        if keys and self.version >= _REJECTS_MIRRORING:
            return (
                f"RabbitMQ {self.current.version} rejects {', '.join(keys)}: classic queue mirroring was removed "
                "in 4.0. Remove these keys from the policy, and use quorum queues for replication."
            )
        return ""

    def _find_missing_dependency(self, section: Section, record: Record) -> str:
        """Name a dependency, such as a binding's queue, that neither exists nor is being imported. Otherwise ""."""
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
                return f"{kind.label} {quote_name(identity[-1])}"
        return ""

    def _find_objects_only_on_broker(self, section: Section) -> Iterator[Difference]:
        if section is PARAMETERS and not self.target.parameters:
            return
        # Don't delete an object just because its record in the file is invalid.
        invalid = {entry.what for entry in self.file.left_out if entry.problem}
        current = self.current.records[section]
        for identity in sorted(current.keys() - self.file.records[section].keys()):
            record = current[identity]
            if _is_permanent_policy(section, record):
                continue
            mentioned = invalid and self.file.describe_record(section, record) in invalid
            if not mentioned and not (self.target.is_broker and self._is_built_in(section, record)):
                yield Difference(Status.EXTRA, section, None, record)

    def _is_built_in(self, section: Section, record: Record) -> bool:
        """Return whether RabbitMQ or Warren manages an object, so that its absence from a file is no difference."""
        name = record.get("name", "")
        if section is VHOSTS:
            return bool(name == "/")
        if section is GLOBAL_PARAMETERS:
            return name in {"cluster_name", "cluster_tags"} or bool(name.startswith(_INTERNAL_PARAMETERS))
        if section in (USERS, PERMISSIONS):
            return record.get("user", name) in self.target.own_users
        if section is BINDINGS:
            return not record["source"] or _is_temporary_queue_binding(record)
        return section.immutable and (not name or name.startswith(_RESERVED))


def _is_permanent_policy(section: Section, record: Record) -> bool:
    if record.get("component") == "operator_policy" and isinstance(record.get("value"), dict):
        return is_permanent_policy(record["name"], str(record["value"].get("pattern")))
    return section is POLICIES and is_permanent_policy(record["name"], str(record.get("pattern")))


def _is_temporary_queue_binding(binding: Record) -> bool:
    return bool(binding["destination_type"] == "queue" and binding["destination"].startswith(_RESERVED))
