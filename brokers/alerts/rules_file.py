"""Rules in a YAML file, so that they can live in git: reading one, writing one, and what applying one would change."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import yaml
from pydantic import ValidationError

from brokers.alerts.document import RuleDocument, document_of, plain
from brokers.alerts.models import Rule
from brokers.text_encoding import FileError, decode_text, describe_position

# Some ten thousand rules.
LARGEST: Final = 4_000_000
MOST_RULES: Final = 5_000


# Text that is copied from a web page has no-break spaces, which YAML takes for letters. These are the places in which
# it wants spaces: before a field, behind a list's dash, and behind the colon.
_NO_BREAK: Final = re.compile("[\u00a0\u2007\u202f]")
_PASTED: Final = re.compile(r"^\s*(?:-\s+)*(?:\w+:\s+)?", re.MULTILINE)


class RulesFileError(Exception):
    """A file that can't be used: a sentence for each thing that is wrong in it, with its line."""

    def __init__(self, problems: Sequence[str]) -> None:
        super().__init__("\n".join(problems))
        self.problems = tuple(problems)


class _Loader(yaml.SafeLoader):
    """YAML without aliases: a few lines of them can stand for millions of rules."""

    def compose_node(self, parent: yaml.Node | None, index: int) -> yaml.Node | None:
        if self.check_event(yaml.AliasEvent):
            event: Any = self.peek_event()  # type: ignore[no-untyped-call]
            raise yaml.MarkedYAMLError(problem="aliases (*name) are not supported", problem_mark=event.start_mark)
        node = super().compose_node(parent, index)
        if isinstance(node, yaml.MappingNode):
            _reject_duplicate_keys(node)
        return node


def _reject_duplicate_keys(node: yaml.MappingNode) -> None:
    """PyYAML keeps the last value, so a missing dash would silently merge two rules."""
    seen = set()
    for key, _ in node.value:
        if isinstance(key, yaml.ScalarNode):
            name = key.value.strip().lower()
            if name in seen:
                raise yaml.MarkedYAMLError(problem=f'duplicate key "{key.value:.80}"', problem_mark=key.start_mark)
            seen.add(name)


def read_rules(data: bytes) -> list[RuleDocument]:
    """Return the rules of a file: a list of them, or one. Raises RulesFileError with all that is wrong in it."""
    if len(data) > LARGEST:
        raise RulesFileError([f"The file is larger than {LARGEST // 1_000_000} MB."])
    try:
        text = _PASTED.sub(lambda match: _NO_BREAK.sub(" ", match[0]), decode_text(data))
        node = _Loader(text).get_single_node()
    except FileError as error:
        raise RulesFileError([str(error)]) from None
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        where = f"Line {mark.line + 1}: " if mark else ""
        if "alias" in f"{error.context} {error.problem}":
            sentence = 'aliases (*name) are not supported. Put quotes around text that begins with *, as in "*.dlq".'
            raise RulesFileError([f"{where}{sentence}"]) from None
        place = f" at line {mark.line + 1}, column {mark.column + 1}" if mark else ""
        raise RulesFileError([f"Invalid YAML{place}: {error.problem or error.context}."]) from None
    except yaml.reader.ReaderError as error:
        place = describe_position(text, error.position)
        raise RulesFileError([f"Invalid YAML at {place}: control character U+{error.character:04X}."]) from None
    except RecursionError:
        raise RulesFileError(["The file is nested too deeply."]) from None
    if node is None:
        return []
    nodes = node.value if isinstance(node, yaml.SequenceNode) else [node]
    if len(nodes) > MOST_RULES:
        raise RulesFileError([f"The file has more than {MOST_RULES:,} rules."])
    return _rules(text, nodes)


def _rules(text: str, nodes: Iterable[yaml.Node]) -> list[RuleDocument]:
    by_name: dict[str, RuleDocument] = {}
    problems: list[str] = []
    loader = _Loader(text)
    for node in nodes:
        line = node.start_mark.line + 1
        if not isinstance(node, yaml.MappingNode):
            problems.append(f"Line {line}: A rule must be a mapping of fields, such as `name: Order lag`.")
            continue
        try:
            fields = loader.construct_document(node)
            document = RuleDocument.model_validate({str(name).strip().lower(): value for name, value in fields.items()})
        except yaml.MarkedYAMLError as error:
            problems.append(f"Line {line}: {error.problem}.")
        except ValidationError as error:
            lines = {str(key.value).strip().lower(): key.start_mark.line + 1 for key, _ in node.value}
            problems += [
                f"Line {lines.get(name, line)}: {name}: {sentence}" if name else f"Line {line}: {sentence}"
                for name, sentence in by_field(error).items()
            ]
        except (ValueError, OverflowError) as error:  # a date that there is not, such as 2024-13-45
            problems.append(f"Line {line}: Invalid value: {error}. Put quotes around text.")
        else:
            if document.name in by_name:
                problems.append(f"Line {line}: There are two rules called {document.name!r}.")
            by_name[document.name] = document
    if problems:
        raise RulesFileError(problems)
    return list(by_name.values())


def by_field(error: ValidationError) -> dict[str, str]:
    """Return a sentence for each field that can't be used; under the empty name what is wrong with the whole."""
    sentences: dict[str, str] = {}
    for detail in error.errors(include_url=False):
        name = str(detail["loc"][0]) if detail["loc"] else ""
        sentences.setdefault(name, _sentence(detail))
    return sentences


def _sentence(error: Mapping[str, Any]) -> str:
    kind, context = error["type"], error.get("ctx") or {}
    if kind == "value_error":
        return str(context.get("error") or error["msg"])
    if kind == "enum":
        return f"Use one of: {context['expected']}."
    return _SENTENCES.get(kind, f"{error['msg']}.")


_SENTENCES = {
    "missing": "Required.",
    "extra_forbidden": "Unknown field.",
    "string_type": "Enter text. Put quotes around text that looks like a number.",
    "float_parsing": "Enter a number.",
    "float_type": "Enter a number.",
    "finite_number": "Enter a finite number.",
    "bool_parsing": "Enter true or false.",
    "bool_type": "Enter true or false.",
    "list_type": "Enter a list.",
}


def write_rules(rules: Iterable[Rule]) -> str:
    """Return rules as a file that `read_rules` reads."""
    documents = [plain(document_of(rule)) for rule in rules]
    return yaml.safe_dump(documents, sort_keys=False, allow_unicode=True, width=110) if documents else "[]\n"


@dataclass(frozen=True, slots=True)
class Difference:
    """What applying a file would change. `changed`: for each rule the fields with their values before and after."""

    added: tuple[RuleDocument, ...]
    changed: tuple[tuple[RuleDocument, dict[str, tuple[object, object]]], ...]
    same: int
    # Rules that the file does not have.
    others: tuple[str, ...]

    @property
    def changes(self) -> int:
        """How many rules would be added or changed."""
        return len(self.added) + len(self.changed)


def difference(documents: Iterable[RuleDocument], stored: Iterable[Rule]) -> Difference:
    """Compare a file with the stored rules, by name."""
    by_name = {rule.name: plain(document_of(rule)) for rule in stored}
    added, changed, same = [], [], 0
    for document in documents:
        before = by_name.pop(document.name, None)
        after = plain(document)
        if before is None:
            added.append(document)
        elif before == after:
            same += 1
        else:
            fields = sorted(before.keys() | after.keys())
            differ = {name: (before.get(name), after.get(name)) for name in fields}
            changed.append((document, {name: pair for name, pair in differ.items() if pair[0] != pair[1]}))
    return Difference(tuple(added), tuple(changed), same, tuple(by_name))
