"""Reads the permissions in a file, or says what the file is and how to get them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import yaml

from brokers.access.files.documents import RENDER_FIRST, SECTIONS, UNNAMED, PermissionFinder
from brokers.access.files.tables import read_table
from brokers.core.text.field_errors import describe_msgspec_error
from brokers.core.text.yaml_errors import locate_yaml_error, replace_no_break_spaces
from brokers.core.text_encoding import FileError, decode_text, format_line_and_column, parse_json
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.permissions.model import Definitions, PermissionRow, TopicRow, User, Vhost

LARGEST: Final = 200_000_000
_LARGEST_YAML: Final = 4_000_000
_EXPORT: Final = "Export the whole broker with `rabbitmqctl export_definitions`, or use --broker."
# Files without readable permissions. The first match counts.
_OTHER_FILES: Final = (
    (
        r'^[ \t]*resource\s+"rabbitmq_',
        "This is Terraform source, which may use variables. Check the output of `terraform show -json PLAN` instead.",
    ),
    (r"^kind: *SealedSecret|^sops:|\A\$ANSIBLE_VAULT", "The file is encrypted. Decrypt it first."),
    (r"^[ \t]*\{[{%]|\.Values\b", f"The file is a template. {RENDER_FIRST}"),
    (r'\A\s*\{\s*"edits"\s*:', "This is a plan. Check it with `warren access apply BROKER FILE --dry-run`."),
    (r"^[^#\n]*rabbitmq(?:ctl|admin)\b.*permission", f"This is a script. Run it on a test broker. {_EXPORT}"),
    (
        r"^(?:(?:management\.)?load_definitions|definitions\.local\.path) *=",
        "This is a rabbitmq.conf. Check the definitions file that it loads.",
    ),
    (
        r'\A\s*\{\s*"error"\s*:',
        "This is an error response from the management API. Fetch the file as an administrator.",
    ),
    (r"\A\s*<", f"This is HTML or XML, such as a sign-in page. {_EXPORT}"),
    (r'\AListing users|\A\s*\[\s*\{[^]]*"tags"', f"This is a list of users, without their permissions. {_EXPORT}"),
    (r"\A(?:[^\t\n]+(?:\t[^\t\n]*){3}\n)+\Z", "This table has no header. Run rabbitmqctl without --silent."),
)


class FileUser(User, frozen=True):
    """A user in a definitions file. Warren only checks whether the password fields are set."""

    password: Any = None
    password_hash: Any = None


@dataclass(frozen=True, slots=True)
class PermissionFile:
    """The permissions in a file.

    - `definitions`: also has the users and vhosts that a list of permissions only mentions.
    - `users`: the users that the file defines completely.
    - `note`: what was read, unless the file has a whole broker's definitions.
    """

    definitions: Definitions
    users: tuple[FileUser, ...]
    note: str

    @property
    def has_unnamed_entries(self) -> bool:
        return any(UNNAMED in {row.user, row.vhost} for row in _list_rows(self.definitions))


def read_permission_file(data: bytes) -> PermissionFile:
    """Read definitions, a table, or any JSON or YAML document that contains permissions. Raises FileError."""
    if len(data) > LARGEST:
        raise FileError(f"The file is larger than {LARGEST // 1_000_000} MB.")
    text = decode_text(data)
    finder = PermissionFinder(steps_left=50_000 + 4 * len(text))
    try:
        finder.search(_parse_or_identify(text))
    except RecursionError:
        raise FileError("The file is nested too deeply.") from None
    broker_wide = [one for one in finder.definitions if not _is_vhost_export(one)]
    if broker_wide or finder.entries.keys() & {"permissions", "topic_permissions"}:
        return _build_file(broker_wide, finder)
    if finder.definitions and not any(one.get("users") for one in finder.definitions):
        raise FileError(f"This is the export of one vhost, which has no users or permissions. {_EXPORT}")
    raise FileError(_identify_file(text) or f"The file has no vhosts or permissions. {_EXPORT}")


def _parse_or_identify(text: str) -> Any:
    if (rows := read_table(text)) is not None:
        return rows
    try:
        return _parse(text)
    except FileError as error:
        raise FileError(_identify_file(text) or str(error)) from None


def _parse(text: str) -> Any:
    if not text.strip() or re.match(r"\s*+(?:(?://|```).*+\s*+)*+[{\[]", text):
        return parse_json(text)
    if len(text) > _LARGEST_YAML:
        raise FileError(f"Only JSON files and tables can be larger than {_LARGEST_YAML // 1_000_000} MB.")
    try:
        # This loader builds only text, lists and mappings, and ignores tags such as Ansible's !vault.
        return list(yaml.load_all(replace_no_break_spaces(text), yaml.BaseLoader))
    except (yaml.MarkedYAMLError, yaml.reader.ReaderError) as error:
        position, cause = locate_yaml_error(text, error)
        raise FileError(f"Invalid YAML at {format_line_and_column(text, position)}: {cause}.") from None


def _identify_file(text: str) -> str:
    return next((what for sign, what in _OTHER_FILES if re.search(sign, text[:100_000], re.MULTILINE)), "")


def _is_vhost_export(document: Mapping[str, Any]) -> bool:
    return not any(document.get(name) for name in ("vhosts", "permissions", "topic_permissions"))


def _build_file(documents: list[Mapping[str, Any]], finder: PermissionFinder) -> PermissionFile:
    if named := [one for one in finder.entries["permissions"] if {one["user"], one["vhost"]} != {UNNAMED}]:
        # The others are YAML anchors, which only the named entries use.
        finder.entries["permissions"] = named
    *parts, loose = (_convert(one, Definitions) for one in (*documents, finder.entries))
    sections = {name: [item for part in (*parts, loose) for item in getattr(part, name)] for name in SECTIONS}
    _reject_conflicts(loose)
    # The default vhost exists on every broker, and a list of permissions only mentions its users and vhosts.
    rows = [row for part in (*parts, loose) for row in _list_rows(part)]
    mentioned = {row.vhost for row in (_list_rows(loose) if sections["vhosts"] else rows)}
    is_partial = bool(_list_rows(loose) or mentioned - {"/"})
    sections["vhosts"] += map(Vhost, sorted(mentioned - {vhost.name for vhost in sections["vhosts"]}))
    users = {row.user for row in loose.permissions} - {user.name for user in sections["users"]}
    sections["users"] += (User(name, finder.tags.get(name, ())) for name in sorted(users))
    definitions = Definitions(
        **{name: tuple(items) for name, items in sections.items()},
        rabbitmq_version=next((part.rabbitmq_version for part in parts), ""),
    )
    defined = tuple(user for one in documents for user in _convert(one.get("users", ()), tuple[FileUser, ...]))
    return PermissionFile(definitions, defined, _describe_gaps(definitions) if is_partial else "")


def _convert(value: Any, shape: Any) -> Any:
    try:
        # YAML's true and false arrive as text.
        return msgspec.convert(value, shape, strict=False)
    except msgspec.ValidationError as error:
        raise FileError(f"Invalid definitions: {describe_msgspec_error(error)}") from None


def _list_rows(definitions: Definitions) -> list[PermissionRow | TopicRow]:
    return [*definitions.permissions, *definitions.topic_permissions]


def _reject_conflicts(definitions: Definitions) -> None:
    seen: dict[tuple[str, str], PermissionRow] = {}
    for row in definitions.permissions:
        if seen.setdefault((row.user, row.vhost), row) != row:
            raise FileError(
                f"The file has different permissions for the same user and vhost: {row.user} in {row.vhost}. "
                "Check each of them in a separate file."
            )


def _describe_gaps(definitions: Definitions) -> str:
    read = f"Read {format_count_with_noun(len(_list_rows(definitions)), 'permission')} from a partial list."
    if definitions.queues:
        return read
    return f"{read} The file has no queues, so patterns aren't checked against their names."
