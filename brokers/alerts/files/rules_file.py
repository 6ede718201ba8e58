"""Reads, writes and compares YAML rules files, so that rules can be kept in version control."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Protocol, Self

import yaml
from pydantic import ValidationError
from pydantic.fields import FieldInfo

from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument, dump_rule_document, rule_to_document
from brokers.core.text.field_errors import describe_pydantic_error
from brokers.core.text.yaml_errors import locate_yaml_error, prepare_yaml
from brokers.core.text_encoding import FileError, decode_text, format_line_and_column
from brokers.core.units.yaml_numbers import QuantityLoader

# Enough for about 10,000 rules.
LARGEST: Final = 4_000_000
MOST_RULES: Final = 5_000


class Document(Protocol):
    """The interface for an item defined in a YAML file, such as an alert rule or a team."""

    __pydantic_fields__: ClassVar[dict[str, FieldInfo]]
    name: str

    @classmethod
    def model_validate(cls, obj: Any) -> Self:
        """Validate the fields and return an entry. Raises ValidationError."""


class RulesFileError(Exception):
    """The file is invalid. `problems` lists the error messages with their line numbers."""

    def __init__(self, problems: Sequence[str]) -> None:
        super().__init__("\n".join(problems))
        self.problems = tuple(problems)


class TooManyEntriesError(RulesFileError):
    """The file is refused as soon as a list exceeds the limit, because parsing all of it can take many seconds."""


class _Loader(QuantityLoader):
    """A YAML loader that rejects aliases, which could expand a few lines into millions of rules."""

    def __init__(self, text: str, noun: str) -> None:
        super().__init__(text)
        self._noun = noun
        self._root: yaml.Node | None = None

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        self._root = self._root or parent
        # A list of names can be longer.
        if index == MOST_RULES and (parent is self._root or self.check_event(yaml.MappingStartEvent)):
            raise TooManyEntriesError([f"The file has more than {MOST_RULES:,} {self._noun}s."])
        if self.check_event(yaml.AliasEvent):
            event: Any = self.peek_event()  # type: ignore[no-untyped-call]
            raise yaml.MarkedYAMLError(problem="aliases (*name) are not supported", problem_mark=event.start_mark)
        node = super().compose_node(parent, index)
        if isinstance(node, yaml.MappingNode):
            _reject_duplicate_keys(node)
        return node


def _reject_duplicate_keys(node: yaml.MappingNode) -> None:
    """A forgotten `-` would otherwise silently merge two rules into one."""
    seen = set()
    for key, _ in node.value:
        if isinstance(key, yaml.ScalarNode):
            name = key.value.strip().lower()
            if name in seen:
                raise yaml.MarkedYAMLError(problem=f'duplicate key "{key.value:.80}"', problem_mark=key.start_mark)
            seen.add(name)


def read_rules(data: bytes) -> list[RuleDocument]:
    """Parse a file containing one rule or a list of rules. Raises RulesFileError with all errors."""
    return read_documents(data, RuleDocument, "rule", example="Order lag")


def read_documents[D: Document](data: bytes, schema: type[D], noun: str, *, example: str) -> list[D]:
    """Parse and validate a YAML file's entries. Errors call an entry `noun`, and use `example` as a sample name."""
    text = decode_file(data)
    with report_yaml_errors(text):
        node = _Loader(text, noun).get_single_node()
    if node is None:
        return []
    nodes = node.value if isinstance(node, yaml.SequenceNode) else [node]
    _reject_foreign_file(nodes, schema, noun)
    return _validate_entries(text, nodes, schema, noun, example)


def decode_file(data: bytes) -> str:
    """Return a YAML file's text. Raises RulesFileError."""
    if len(data) > LARGEST:
        raise RulesFileError([f"The file is larger than {LARGEST // 1_000_000} MB."])
    try:
        return prepare_yaml(decode_text(data))
    except FileError as error:
        raise RulesFileError([str(error)]) from None


@contextmanager
def report_yaml_errors(text: str, *, allows_aliases: bool = False) -> Iterator[None]:
    """Convert errors from parsing `text` to RulesFileError."""
    try:
        yield
    except (yaml.MarkedYAMLError, yaml.reader.ReaderError) as error:
        position, cause = locate_yaml_error(text, error)
        if not allows_aliases and cause.endswith(("*", "(*name) are not supported")):
            detail = 'aliases (*name) are not supported. Put quotes around text that begins with *, as in "*.dlq".'
            raise RulesFileError([f"Line {len(text[: position + 1].splitlines())}: {detail}"]) from None
        raise RulesFileError([f"Invalid YAML at {format_line_and_column(text, position)}: {cause}."]) from None
    except RecursionError:
        raise RulesFileError(["The file is nested too deeply."]) from None


def _reject_foreign_file(nodes: Sequence[yaml.Node], schema: type[Document], noun: str) -> None:
    """Report another tool's export in one sentence, instead of field by field."""
    known = {field.alias or name for name, field in schema.__pydantic_fields__.items()}
    entries = (node.value for node in nodes if isinstance(node, yaml.MappingNode))
    keys = dict.fromkeys(key.value.strip() for entry in entries for key, _ in entry if isinstance(key, yaml.ScalarNode))
    unknown = [key for key in keys if key.lower() not in known]
    # Most exports have a name and a few other common fields.
    if len(unknown) > 3 * (len(keys) - len(unknown)):
        examples = ", ".join(f"`{key:.40}`" for key in unknown[:3])
        raise RulesFileError([f"This is not a Warren {noun}s file, because it has unknown fields such as {examples}."])


def _validate_entries[D: Document](
    text: str, nodes: Iterable[yaml.Node], schema: type[D], noun: str, example: str
) -> list[D]:
    by_name: dict[str, D] = {}
    problems: list[str] = []
    loader = _Loader(text, noun)
    for node in nodes:
        line = node.start_mark.line + 1
        if not isinstance(node, yaml.MappingNode):
            problems.append(f"Line {line}: A {noun} must be a mapping of fields, such as `name: {example}`.")
            continue
        try:
            fields = loader.construct_document(node)
            document = schema.model_validate({str(name).strip().lower(): value for name, value in fields.items()})
        except yaml.MarkedYAMLError as error:
            problems.append(f"Line {line}: {locate_yaml_error(text, error)[1]}.")
        except ValidationError as error:
            problems += _describe_entry_errors(node, error)
        except ValueError, OverflowError:  # an invalid date, such as 2024-13-45
            problems.append(f"Line {line}: Invalid date or number. Put quotes around text.")
        else:
            if document.name in by_name:
                problems.append(f"Line {line}: There are two {noun}s called {document.name!r}.")
            by_name[document.name] = document
    if problems:
        raise RulesFileError(problems)
    return list(by_name.values())


def _describe_entry_errors(node: yaml.MappingNode, error: ValidationError) -> list[str]:
    """Return a message for each invalid value in an entry, with the value's own line."""
    messages: dict[tuple[int, str], str] = {}
    for detail in error.errors(include_url=False):
        line = _find_line(node, detail["loc"])
        field = f"{detail['loc'][0]}: {_describe_nested_field(detail['loc'][1:])}" if detail["loc"] else ""
        messages.setdefault((line, field), f"Line {line}: {field}{describe_pydantic_error(detail, in_yaml=True)}")
    return list(messages.values())


def _find_line(node: yaml.Node, path: Sequence[int | str]) -> int:
    """Return the line of a nested value, or of its closest parent if the value is missing."""
    mark = node.start_mark
    for step in path:
        if isinstance(node, yaml.SequenceNode):
            children = {str(index): (child, child) for index, child in enumerate(node.value)}
        elif isinstance(node, yaml.MappingNode):
            children = {str(key.value).strip().lower(): (key, child) for key, child in node.value}
        else:
            break
        if str(step).lower() not in children:
            break
        start, node = children[str(step).lower()]
        mark = start.start_mark
    return mark.line + 1


def _describe_nested_field(path: Sequence[int | str]) -> str:
    """Return a prefix such as `Entry 2, series 1, metric: ` for a field inside a list, or else ""."""
    if len(path) < 2 or not isinstance(path[0], int):
        return ""
    return "Entry" + "".join(f" {step + 1}" if isinstance(step, int) else f", {step}" for step in path) + ": "


def get_field_errors(error: ValidationError) -> dict[str, str]:
    """Return an error message for each invalid field. Non-field errors use the empty key."""
    errors: dict[str, str] = {}
    for detail in error.errors(include_url=False):
        name = str(detail["loc"][0]) if detail["loc"] else ""
        where = _describe_nested_field(detail["loc"][1:])
        errors.setdefault(name, f"{where}{describe_pydantic_error(detail, in_yaml=True)}")
    return errors


def dump_rules(rules: Iterable[Rule]) -> str:
    """Serialize rules as YAML that `read_rules` can parse."""
    return dump_documents([dump_rule_document(rule_to_document(rule)) for rule in rules])


def dump_documents(documents: list[dict[str, Any]]) -> str:
    return yaml.safe_dump(documents, sort_keys=False, allow_unicode=True, width=110) if documents else "[]\n"


@dataclass(frozen=True, slots=True)
class FileDifference[D: Document]:
    """What importing a file would change. Each item in `changed` has the form `(entry, {field: (old, new)})`."""

    added: tuple[D, ...]
    changed: tuple[tuple[D, dict[str, tuple[object, object]]], ...]
    same: int
    # Stored entries that are not in the file.
    others: tuple[str, ...]
    # A warning about one entry starts with its name.
    warnings: tuple[str, ...] = ()

    @property
    def change_count(self) -> int:
        return len(self.added) + len(self.changed)


Difference = FileDifference[RuleDocument]


def diff_rules(documents: Iterable[RuleDocument], stored: Iterable[Rule]) -> Difference:
    return compare_documents(
        documents, {rule.name: dump_rule_document(rule_to_document(rule)) for rule in stored}, dump_rule_document
    )


def compare_documents[D: Document](
    documents: Iterable[D], stored: Mapping[str, dict[str, Any]], fields_of: Callable[[D], dict[str, Any]]
) -> FileDifference[D]:
    """Compare a file's entries with the stored entries, matching them by name."""
    by_name = dict(stored)
    added, changed, same = [], [], 0
    for document in documents:
        before = by_name.pop(document.name, None)
        after = fields_of(document)
        if before is None:
            added.append(document)
        elif before == after:
            same += 1
        else:
            fields = sorted(before.keys() | after.keys())
            differ = {name: (before.get(name), after.get(name)) for name in fields}
            changed.append((document, {name: pair for name, pair in differ.items() if pair[0] != pair[1]}))
    return FileDifference(tuple(added), tuple(changed), same, tuple(by_name))
