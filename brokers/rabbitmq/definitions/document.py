"""Parses a definitions document into normalized records and a list of skipped entries."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from brokers.rabbitmq.definitions.sections import (
    BINDINGS,
    PERMISSIONS,
    POLICIES,
    QUEUES,
    SECTIONS,
    USERS,
    VHOSTS,
    Identity,
    InvalidRecordError,
    Record,
    Section,
    is_own_object,
    to_canonical_json,
)
from brokers.rabbitmq.definitions.settings import get_vhost_tags
from brokers.rabbitmq.definitions.users import normalize_user, omits_password
from brokers.rabbitmq.errors import quote_name, truncate_as_single_line

# Top-level keys that describe the file.
_FILE_INFO: Final = frozenset(
    {
        "rabbit_version",
        "rabbitmq_version",
        "product_name",
        "product_version",
        "rabbitmq_definition_format",
        "original_cluster_name",
        "original_vhost_name",
        "explanation",
    }
)
# Top-level keys in the export of one vhost. RabbitMQ writes them, but doesn't import them.
_VHOST_INFO: Final = frozenset({"metadata", "description", "limits"})
_VHOST_METADATA: Final = frozenset({"description", "tags", "default_queue_type", "protected_from_deletion"})
_HINTS: Final = {
    ("queues", "type"): " Set the argument x-queue-type instead.",
    ("vhosts", "default_queue_type"): " Move it into “metadata”.",
    ("vhosts", "limits"): " Use a vhost-limits parameter instead.",
}
_VHOSTS_NAMED: Final = 10


class DefinitionsError(ValueError):
    """A definitions document can't be compared or imported at all. The error message is shown to the user."""


class VhostChoiceError(DefinitionsError):
    """The import can't proceed until the user chooses a source or target vhost.

    `choices` lists the possible source vhosts in the file. It is empty if a target vhost is needed instead.
    """

    def __init__(self, message: str, choices: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.choices = choices


@dataclass(frozen=True, slots=True)
class SkippedEntry:
    """An entry in a definitions file that won't be imported.

    `problem` is true if the entry is skipped because of an error, and false if skipping it is harmless.
    `stops_import` is true if a script's import applies nothing until the entry is fixed.
    """

    what: str
    reason: str
    problem: bool = False
    stops_import: bool = False


@dataclass(slots=True)
class Definitions:
    """The parsed definitions of one vhost, or of a whole broker if `vhost` is None."""

    vhost: str | None
    version: str
    records: dict[Section, dict[Identity, Record]] = field(
        default_factory=lambda: {section: {} for section in SECTIONS.values()}
    )
    left_out: list[SkippedEntry] = field(default_factory=list)
    # Whether each user's record has no password field. The normalized record then has an empty hash.
    omits_password: dict[str, bool] = field(default_factory=dict)

    def describe_record(self, section: Section, record: Mapping[str, Any]) -> str:
        """Return a label such as `queue orders`, with the vhost if the definitions cover a whole broker."""
        where = f" in {record['vhost']}" if self.vhost is None and isinstance(record.get("vhost"), str) else ""
        return truncate_as_single_line(f"{section.label} {section.get_display_name(record)}{where}", 800)


def validate_document(document: Any) -> dict[str, Any]:
    """Check that parsed JSON is a definitions document, and return it. Raises DefinitionsError if not."""
    if not isinstance(document, dict) or not document.keys() & SECTIONS.keys():
        raise DefinitionsError(
            "This is not a definitions file. Expected a JSON object with lists such as “queues” or “exchanges”."
        )
    for name in SECTIONS:
        if not isinstance(document.get(name) or [], list):
            raise DefinitionsError(f"“{name}” must be a list.")
    return document


def read_definitions(document: Mapping[str, Any], vhost: str | None, from_vhost: str | None = None) -> Definitions:
    """Parse a definitions document for import.

    `vhost` is the vhost to import into, or None for the whole broker. `from_vhost` is the vhost to read from the
    document. Raises VhostChoiceError if the user still needs to choose one of the two.
    """
    version = document.get("rabbitmq_version") or document.get("rabbit_version")
    definitions = Definitions(vhost, version if isinstance(version, str) else "")
    source = _choose_source_vhost(document, vhost, from_vhost)
    definitions.left_out += _find_ignored_top_level_keys(document)
    for section in SECTIONS.values():
        records = document.get(section.name) or []
        if vhost is None or section.in_vhost:
            _read_section(definitions, section, records, source, document)
        elif records:
            reason = "Only an import into the whole broker includes this section."
            definitions.left_out.append(SkippedEntry(_format_count(section, len(records)), reason))
    return definitions


def _choose_source_vhost(document: Mapping[str, Any], vhost: str | None, from_vhost: str | None) -> str | None:
    """Return the vhost to read from a definitions document, or None to read all vhosts."""
    owners = {
        record["vhost"] if isinstance(record.get("vhost"), str) else None
        for section in SECTIONS.values()
        if section.in_vhost
        for record in document.get(section.name) or ()
        if isinstance(record, dict)
    }
    used = {name for name in owners if name is not None}
    listed = {row.get("name") for row in document.get("vhosts") or () if isinstance(row, dict) and _has_name(row)}
    named = tuple(sorted(used | {str(name) for name in listed}))
    # Up to 3.x, the export of one vhost names the vhost in policies and parameters only.
    single = None in owners and len(named) <= 1 and not listed
    if vhost is None:
        if single:
            raise VhostChoiceError("The file doesn’t name a vhost for its objects. Choose the target vhost.")
        if from_vhost:
            raise VhostChoiceError("A source vhost requires a target vhost. Choose the target vhost.")
        return None
    if not named or (from_vhost or vhost) in named:
        return from_vhost or vhost
    if single and not from_vhost:
        return named[0]
    names = ", ".join(map(quote_name, named[:_VHOSTS_NAMED])) + (", …" if len(named) > _VHOSTS_NAMED else "")
    raise VhostChoiceError(
        f"The file has definitions for {names}, but none for {quote_name(from_vhost or vhost)}. "
        "Choose the source vhost.",
        named,
    )


def _has_name(record: Mapping[str, Any]) -> bool:
    return isinstance(record.get("name"), str)


def _find_ignored_top_level_keys(document: Mapping[str, Any]) -> Iterator[SkippedEntry]:
    for key in document:
        if key not in SECTIONS and key not in _FILE_INFO | _VHOST_INFO:
            yield SkippedEntry(f"top-level key {quote_name(key)}", "RabbitMQ’s import ignores this key.")
    metadata = document.get("metadata")
    settings = metadata.values() if isinstance(metadata, dict) else [metadata]
    if any(value and value not in ("classic", "undefined") for value in (*settings, document.get("description"))):
        yield SkippedEntry(
            "the vhost’s own settings (“metadata”)", "RabbitMQ’s import into one vhost ignores these settings."
        )
    if document.get("limits") and not _has_vhost_limits(document, None):
        yield SkippedEntry("top-level key “limits”", f"RabbitMQ’s import ignores this key.{_HINTS['vhosts', 'limits']}")


def _has_vhost_limits(document: Mapping[str, Any], vhost: str | None) -> bool:
    return any(
        isinstance(row, dict) and row.get("component") == "vhost-limits" and vhost in (None, row.get("vhost"))
        for row in document.get("parameters") or ()
    )


def _read_section(
    definitions: Definitions, section: Section, records: list[Any], source: str | None, document: Mapping[str, Any]
) -> None:
    elsewhere: Counter[str] = Counter()
    ignored: Counter[str] = Counter()
    for number, record in enumerate(records, 1):
        if not isinstance(record, dict):
            definitions.left_out.append(
                SkippedEntry(f"item {number} of “{section.name}”", "Not an object.", problem=True)
            )
        elif source is not None and isinstance(record.get("vhost"), str) and record["vhost"] != source:
            elsewhere[record["vhost"]] += 1
        elif not is_own_object(section, record):
            try:
                _add_record(definitions, section, record if source is None else {**record, "vhost": definitions.vhost})
            except InvalidRecordError as error:
                definitions.left_out.append(
                    SkippedEntry(definitions.describe_record(section, record), str(error), problem=True)
                )
            else:
                ignored.update(_find_ignored_keys(section, record, document))
    for name, count in elsewhere.items():
        reason = f"Only vhost {quote_name(source or '')} was selected."
        definitions.left_out.append(
            SkippedEntry(f"{_format_count(section, count)} in vhost {quote_name(name)}", reason)
        )
    for key, count in ignored.items():
        reason = f"RabbitMQ’s import ignores this key.{_HINTS.get((section.name, key), '')}"
        if section is VHOSTS and key == "tracing":
            reason = "Warren’s import never enables or disables tracing."
        definitions.left_out.append(SkippedEntry(f"{quote_name(key)} in {_format_count(section, count)}", reason))


def _add_record(definitions: Definitions, section: Section, raw: Mapping[str, Any]) -> None:
    record = section.normalize_record(raw)
    _validate_record(section, record)
    if section is USERS:
        permissions = record.get("permissions") or {}
        if not isinstance(permissions, dict) or not all(isinstance(row, dict) for row in permissions.values()):
            raise InvalidRecordError("“permissions” must have an object for each vhost.")
        definitions.omits_password[record["name"]] = omits_password(record)
        record = normalize_user(record, definitions.version)
        for vhost, row in permissions.items():
            _add_record(definitions, PERMISSIONS, {**row, "vhost": vhost, "user": record["name"]})
    records, identity = definitions.records[section], section.get_record_identity(record)
    if identity in records:
        differs = to_canonical_json(records[identity]) != to_canonical_json(record)
        used = f" The {'first' if section.immutable else 'last'} definition is used." if differs else ""
        definitions.left_out.append(
            SkippedEntry(definitions.describe_record(section, record), f"This object appears twice in the file.{used}")
        )
    if identity not in records or not section.immutable:
        records[identity] = record


def _validate_record(section: Section, record: Record) -> None:
    if section is VHOSTS:
        get_vhost_tags(record)
        get_vhost_tags({"metadata": record["metadata"]})
    elif section is BINDINGS and record["destination_type"] not in ("queue", "exchange"):
        raise InvalidRecordError("“destination_type” must be queue or exchange.")
    elif record.get("component") == "policy":
        raise InvalidRecordError("Move this entry to “policies”.")
    elif record.get("component") == "operator_policy":
        POLICIES.normalize_record(
            {**_get_nested_dict(record, "value"), "vhost": record["vhost"], "name": record["name"]}
        )
    if not record.get("name", True) and section.name != "exchanges":
        raise InvalidRecordError("“name” is empty.")


def _find_ignored_keys(section: Section, record: Mapping[str, Any], document: Mapping[str, Any]) -> set[str]:
    """Return the keys in a record that RabbitMQ would ignore on import.

    Redundant keys aren't reported, such as a queue's `type` when it equals the `x-queue-type` argument.
    """
    ignored = {
        key
        for key, value in record.items()
        if value not in (None, "undefined", [], {})
        and key not in section.keys
        and key not in section.required
        and key not in section.defaults
        and key not in section.optional
    }
    if section is QUEUES and record.get("type") == _get_nested_dict(record, "arguments").get("x-queue-type", "classic"):
        ignored.discard("type")
    if section is VHOSTS:
        metadata = _get_nested_dict(record, "metadata")
        ignored |= {f"metadata.{key}" for key in metadata.keys() - _VHOST_METADATA}
        if record.get("default_queue_type") == metadata.get("default_queue_type", "classic"):
            ignored.discard("default_queue_type")
        if "limits" in ignored and _has_vhost_limits(document, record["name"]):
            ignored.discard("limits")
    return ignored


def _get_nested_dict(record: Mapping[str, Any], key: str) -> dict[str, Any]:
    return value if isinstance(value := record.get(key), dict) else {}


def _format_count(section: Section, count: int) -> str:
    return f"{count:,} {section.label if count == 1 else section.plural_label}"
