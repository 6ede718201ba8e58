"""Reads and writes access files, which describe the users, permissions and limits that a broker should have."""

from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal

import yaml
from pydantic import BaseModel, BeforeValidator, ConfigDict, ValidationError

from brokers.access.records import Key, RecordKind, Records
from brokers.core.text.field_errors import describe_pydantic_error
from brokers.core.text.yaml_errors import locate_yaml_error, prepare_yaml
from brokers.core.text_encoding import FileError, decode_text, format_line_and_column, parse_json
from brokers.core.units.quantities import parse_whole_quantity

MAX_BYTES: Final = 4_000_000
_MAX_ERRORS: Final = 10
_Limit = Annotated[int, BeforeValidator(parse_whole_quantity)]


@dataclass(frozen=True, slots=True)
class AccessFile:
    """The records that a file describes, and its users that have no password."""

    records: Records
    passwordless: frozenset[str] = frozenset()


class _Fields(BaseModel):
    model_config = ConfigDict(extra="forbid")


class _TopicPermissions(_Fields):
    write: str
    read: str


class _Permissions(_Fields):
    configure: str
    write: str
    read: str


class _User(_Fields):
    tags: list[str] = []
    without_password: bool = False
    limits: dict[Literal["max-connections", "max-channels"], _Limit] = {}


class _Vhost(_Fields):
    limits: dict[Literal["max-connections", "max-queues"], _Limit] = {}
    permissions: dict[str, _Permissions] = {}
    # By user, then by exchange.
    topic_permissions: dict[str, dict[str, _TopicPermissions]] = {}


class _Document(_Fields):
    users: dict[str, _User] = {}
    vhosts: dict[str, _Vhost] = {}


def drop_ineffective_records(records: Records) -> Records:
    """Leave out what RabbitMQ stores but ignores: negative limits, and topic permissions without an exchange."""
    kept: Records = {}
    for key, value in records.items():
        if key.kind in {RecordKind.USER_LIMITS, RecordKind.VHOST_LIMITS}:
            if limits := {name: limit for name, limit in value.items() if limit >= 0}:
                kept[key] = limits
        elif key.exchange or key.kind is not RecordKind.TOPIC_PERMISSIONS:
            kept[key] = value
    return kept


def get_sort_key(key: Key) -> tuple[int, Key]:
    """Order vhosts and users before their limits and permissions."""
    return list(RecordKind).index(key.kind), key


def dump_access_file(file: AccessFile) -> str:
    """Serialize records as YAML. Names are sorted, so the same access always gives the same text."""
    users: dict[str, dict[str, Any]] = {}
    vhosts: dict[str, dict[str, Any]] = {}
    records = drop_ineffective_records(file.records)
    for key in sorted(records, key=get_sort_key):
        value = records[key]
        entry = vhosts.setdefault(key.vhost, {}) if key.vhost else users.setdefault(key.user, {})
        match key.kind:
            case RecordKind.USER:
                entry["tags"] = list(value["tags"])
                if key.user in file.passwordless:
                    entry["without_password"] = True
            case RecordKind.USER_LIMITS | RecordKind.VHOST_LIMITS:
                entry["limits"] = dict(sorted(value.items()))
            case RecordKind.PERMISSIONS:
                entry.setdefault("permissions", {})[key.user] = dict(value)
            case RecordKind.TOPIC_PERMISSIONS:
                entry.setdefault("topic_permissions", {}).setdefault(key.user, {})[key.exchange] = dict(value)
    document = {"users": users, "vhosts": vhosts}
    text = yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=MAX_BYTES)
    # An invisible character could mislead a reviewer or control a terminal.
    return "".join(char if char.isprintable() or char == "\n" else ascii(char)[1:-1] for char in text)


class _Dumper(yaml.SafeDumper):
    """Puts text with invisible characters in double quotes, the only style that has escapes."""

    def choose_scalar_style(self) -> Any:
        event: Any = self.event
        style = super().choose_scalar_style()
        return style if event.value.isprintable() else '"'


def read_access_file(data: bytes) -> AccessFile:
    """Parse a YAML or JSON file. Raises FileError."""
    if len(data) > MAX_BYTES:
        raise FileError(f"The file is larger than {MAX_BYTES // 1_000_000} MB. Split it by vhost.")
    text = decode_text(data)
    fields = parse_json(text) if text.lstrip().startswith("{") else _parse_yaml(prepare_yaml(text))
    if not isinstance(fields, dict) or not (fields.get("users") or fields.get("vhosts")):
        raise FileError("The file has no `users` or `vhosts`. Run `warren access export` for an example.")
    try:
        document = _Document.model_validate(fields)
    except ValidationError as error:
        raise FileError("\n".join(map(_describe_error, error.errors()[:_MAX_ERRORS]))) from None
    passwordless = frozenset(name for name, user in document.users.items() if user.without_password)
    return AccessFile(drop_ineffective_records(_build_records(document)), passwordless)


def _describe_error(error: Any) -> str:
    place = " › ".join(f"{step!s:.80}" for step in error["loc"] if step != "[key]")
    return f"{place}: {describe_pydantic_error(error, in_yaml=True)}"


def _build_records(document: _Document) -> Records:
    records: Records = {}
    for name, user in document.users.items():
        records[Key(RecordKind.USER, name)] = {"tags": sorted({tag.strip() for tag in user.tags})}
        records[Key(RecordKind.USER_LIMITS, name)] = user.model_dump()["limits"]
    for name, vhost in document.vhosts.items():
        records[Key(RecordKind.VHOST, vhost=name)] = {}
        records[Key(RecordKind.VHOST_LIMITS, vhost=name)] = vhost.model_dump(include={"limits"})["limits"]
        for username, patterns in vhost.permissions.items():
            records[Key(RecordKind.PERMISSIONS, username, name)] = patterns.model_dump()
        for username, exchanges in vhost.topic_permissions.items():
            for exchange, topic in exchanges.items():
                records[Key(RecordKind.TOPIC_PERMISSIONS, username, name, exchange)] = topic.model_dump()
    return records


def _parse_yaml(text: str) -> Any:
    try:
        node = _Loader(text).get_single_node()
        return None if node is None else _convert_node(node)
    except (yaml.MarkedYAMLError, yaml.reader.ReaderError) as error:
        position, cause = locate_yaml_error(text, error)
        raise FileError(f"Invalid YAML at {format_line_and_column(text, position)}: {cause}.") from None
    except RecursionError:
        raise FileError("The file is nested too deeply.") from None


class _Loader(yaml.SafeLoader):
    """Rejects tags and anchors, which would swallow the start of a pattern, and aliases, which can expand hugely."""

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        event: Any = self.peek_event()  # type: ignore[no-untyped-call]
        if event.anchor or event.tag:
            problem = "aliases are not supported. Put quotes around text that begins with *, & or !"
            raise yaml.MarkedYAMLError(problem=problem, problem_mark=event.start_mark)
        return super().compose_node(parent, index)


def _convert_node(node: yaml.Node) -> Any:
    """Return every scalar as text, so that `no` and `404` stay names. A key without a value gets an empty mapping."""
    if isinstance(node, yaml.ScalarNode):
        return node.value
    if isinstance(node, yaml.SequenceNode):
        return [_convert_node(item) for item in node.value]
    fields = {}
    for key, value in node.value:
        if not isinstance(key, yaml.ScalarNode):
            raise yaml.MarkedYAMLError(problem="put quotes around text that begins with {", problem_mark=key.start_mark)
        if key.value in fields:
            raise yaml.MarkedYAMLError(problem=f'duplicate key "{key.value:.80}"', problem_mark=key.start_mark)
        fields[key.value] = {} if value.tag.endswith(":null") else _convert_node(value)
    return fields
