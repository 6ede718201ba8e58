"""Reads the permissions in a file, or says what the file is and how to get them."""

import re
from dataclasses import dataclass
from typing import Any, Final

import yaml

from brokers.access.files.contents import UNNAMED, Contents, FileUser, Unresolved
from brokers.access.files.definitions import SECTIONS
from brokers.access.files.documents import RENDER_FIRST, DocumentReader
from brokers.access.files.nodes import Budget, Node, parse_yaml
from brokers.access.files.tables import read_table
from brokers.core.text.yaml_errors import locate_yaml_error, prepare_yaml
from brokers.core.text_encoding import FileError, decode_text, format_line_and_column, parse_json
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.permissions.decision import AccessDecision
from brokers.rabbitmq.permissions.model import Definitions, PermissionRow, TopicRow, User, Vhost
from brokers.rabbitmq.permissions.question import Question

LARGEST: Final = 200_000_000
_LARGEST_YAML: Final = 4_000_000
_EXPORT: Final = "Export the whole broker with `rabbitmqctl export_definitions`, or use --broker."
# Files without readable permissions. The first match counts.
_OTHER_FILES: Final = (
    (
        r'^[ \t]*(?:resource|data|module|provider|variable)\s+"[\w-]+"',
        "This is Terraform source, which may use variables. Check the output of `terraform show -json PLAN` instead.",
    ),
    (r"^kind: *SealedSecret|^sops:|\A\$ANSIBLE_VAULT", "The file is encrypted. Decrypt it first."),
    (r"^[ \t]*\{[{%]|\.Values\b", f"The file is or contains a template. {RENDER_FIRST}"),
    (r'\A\s*\{\s*"edits"\s*:', "This is a plan. Check it with `warren access apply BROKER FILE --dry-run`."),
    (
        r"^[^#\n]*rabbitmq(?:ctl|admin)\b.*permission",
        f"This is a script, or runs one. Run it on a test broker. {_EXPORT}",
    ),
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


@dataclass(frozen=True, slots=True)
class PermissionFile:
    """The permissions in a file.

    - `definitions`: also has the users and vhosts that a list of permissions only mentions.
    - `users`: the users that the file defines completely.
    - `note`: what was read, unless the file has a whole broker's definitions.
    - `unresolved`: the entries that were not fully understood.
    """

    definitions: Definitions
    users: tuple[FileUser, ...]
    note: str
    unresolved: tuple[Unresolved, ...] = ()

    @property
    def has_unnamed_entries(self) -> bool:
        return any(UNNAMED in {row.user, row.vhost} for row in _list_rows(self.definitions))

    def qualify(self, question: Question, decision: AccessDecision) -> AccessDecision:
        """Make a decision undecidable if it depends on an unresolved entry. A named user's grant stands."""
        users = {question.user} if decision.allowed else {question.user, None}
        entries = [one for one in self.unresolved if one.grants and one.user in users]
        entry = next((one for one in entries if one.vhost in {question.vhost, None}), None)
        if entry is None:
            return decision
        return AccessDecision(None, (f"This depends on the unresolved entry at {entry.place}: {entry.reason}.",))


def read_permission_file(data: bytes) -> PermissionFile:
    """Read definitions, a table, or a JSON or YAML document in one of the known formats. Raises FileError."""
    if len(data) > LARGEST:
        raise FileError(f"The file is larger than {LARGEST // 1_000_000} MB.")
    text = decode_text(data)
    reader, budget = DocumentReader(), Budget(text)
    contents = reader.contents
    try:
        rows = read_table(text, contents)
        for document in _parse_or_identify(text, budget) if rows is None else [rows]:
            reader.read(Node(document, budget, line=getattr(document, "line", 0)))
        strays = reader.finish()
    except RecursionError:
        raise FileError("The file is nested too deeply.") from None
    broker_wide = [one for one in contents.definitions if one.vhosts or _list_rows(one)]
    if broker_wide or contents.rows or contents.topics or any(one.grants for one in contents.unresolved):
        contents.unresolved += strays
        return _build_file(contents)
    if contents.definitions and not contents.users:
        raise FileError(f"This is the export of one vhost, which has no users or permissions. {_EXPORT}")
    unread = strays and f"Warren doesn't read permissions in the form at {strays[0].place}. {_EXPORT}"
    raise FileError(_identify_file(text) or unread or f"The file has no vhosts or permissions. {_EXPORT}")


def _parse_or_identify(text: str, budget: Budget) -> list[Any]:
    try:
        return _parse(text, budget)
    except FileError as error:
        raise FileError(_identify_file(text) or str(error)) from None


def _parse(text: str, budget: Budget) -> list[Any]:
    if not text.strip() or re.match(r"\s*+(?:(?://|```).*+\s*+)*+[{\[]", text):
        return [parse_json(text)]
    if len(text) > _LARGEST_YAML:
        raise FileError(f"Only JSON files and tables can be larger than {_LARGEST_YAML // 1_000_000} MB.")
    try:
        return parse_yaml(prepare_yaml(text), budget)
    except (yaml.MarkedYAMLError, yaml.reader.ReaderError) as error:
        position, cause = locate_yaml_error(text, error)
        raise FileError(f"Invalid YAML at {format_line_and_column(text, position)}: {cause}.") from None


def _identify_file(text: str) -> str:
    return next((what for sign, what in _OTHER_FILES if re.search(sign, text[:100_000], re.MULTILINE)), "")


def _build_file(contents: Contents) -> PermissionFile:
    rows, topics = tuple(contents.rows.values()), tuple(contents.topics.values())
    single = Definitions((), (), rows, topics, tuple(contents.exchanges), tuple(contents.queues))
    parts = (*contents.definitions, single)
    sections = {name: [item for part in parts for item in getattr(part, name)] for name in SECTIONS}
    every_row = [row for part in parts for row in _list_rows(part)]
    # The default vhost exists on every broker, and a list of permissions only mentions its users and vhosts.
    is_whole = not contents.unresolved
    vhosts = {row.vhost for row in (_list_rows(single) if sections["vhosts"] and is_whole else every_row)}
    users = {row.user for row in (rows if sections["users"] and is_whole else every_row)}
    users |= {name for name, tags in contents.tags.items() if tags}
    sections["vhosts"] += map(Vhost, sorted(vhosts - {vhost.name for vhost in sections["vhosts"]}))
    users -= {user.name for user in sections["users"]}
    sections["users"] += (User(name, contents.tags.get(name, ())) for name in sorted(users))
    definitions = Definitions(
        **{name: tuple(items) for name, items in sections.items()}, rabbitmq_version=parts[0].rabbitmq_version
    )
    is_partial = rows or topics or vhosts - {"/"} or contents.unresolved
    note = " ".join((_describe_gaps(definitions), *sorted(contents.assumptions))) if is_partial else ""
    return PermissionFile(definitions, tuple(contents.users), note, tuple(dict.fromkeys(contents.unresolved)))


def _list_rows(definitions: Definitions) -> list[PermissionRow | TopicRow]:
    return [*definitions.permissions, *definitions.topic_permissions]


def _describe_gaps(definitions: Definitions) -> str:
    read = f"Read {format_count_with_noun(len(_list_rows(definitions)), 'permission')} from a partial list."
    if definitions.queues:
        return read
    return f"{read} The file has no queues, so patterns aren't checked against their names."
