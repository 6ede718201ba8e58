"""The values of a JSON or YAML file, each with its place."""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Any

import yaml

from brokers.core.text_encoding import FileError


class Budget:
    """Limits the work for a file, because YAML aliases can expand a few lines into millions of values."""

    def __init__(self, text: str) -> None:
        self._left = 50_000 + 4 * len(text)

    def spend(self, steps: int) -> None:
        self._left -= steps
        if self._left < 0:
            raise FileError("The file's aliases (*name) expand to too much data. Use fewer aliases.")


class Fields(dict[str, Any]):
    """A mapping with its line and those of its fields. `is_base` means that another mapping merges it with `<<`."""

    line = 0
    lines: Mapping[str, int] = MappingProxyType({})
    is_base = False


@dataclass(frozen=True, slots=True)
class Node:
    """`key` is the name of the field that holds the value. A missing value is None."""

    value: Any
    budget: Budget
    key: str = ""
    path: str = ""
    line: int = 0

    @property
    def place(self) -> str:
        return f"line {self.line}" if self.line else self.path.lstrip(".") or "the top level"

    @property
    def fields(self) -> dict[str, Any]:
        return self.value if isinstance(self.value, dict) else {}

    @property
    def text(self) -> str:
        return self.value if isinstance(self.value, str) else ""

    @property
    def is_base(self) -> bool:
        return isinstance(self.value, Fields) and self.value.is_base

    def get(self, *keys: str) -> Node:
        """Return the first of these fields that exists."""
        key = next((key for key in keys if key in self.fields), keys[0])
        return self._enter(self.fields.get(key), key, f".{key}")

    def get_item(self, number: int) -> Node:
        return self._enter(self.value[number], "", f"[{number}]")

    def iter_children(self) -> Iterator[Node]:
        self.budget.spend(len(self.value if isinstance(self.value, list) else self.fields))
        if isinstance(self.value, list):
            return map(self.get_item, range(len(self.value)))
        return map(self.get, self.fields)

    def iter_entries(self) -> Iterator[Node]:
        """Yield a list's items, or else the value itself, if there is one."""
        return self.iter_children() if isinstance(self.value, list) else iter([self] if self.value else ())

    def embed(self, value: object) -> Node:
        """Return the parsed content of this text."""
        return replace(self, value=value, key="", path=f"{self.place}, {self.key}" if self.line else self.path, line=0)

    def _enter(self, value: object, key: str, step: str) -> Node:
        line = self.value.lines.get(key, self.line) if isinstance(self.value, Fields) else self.line
        return Node(value, self.budget, key, self.path + step, getattr(value, "line", line))


class _Loader(yaml.BaseLoader):
    """Builds only text, lists and mappings."""

    budget: Budget

    def construct_scalar(self, node: yaml.ScalarNode) -> str:
        if node.style is None and node.value in {"~", "null"}:
            return ""
        # Another tool replaces a tagged value, such as Ansible's !vault.
        is_tagged = node.tag.startswith("!") and node.tag != "!unsafe"
        return f"{{{{ {node.tag} }}}}" if is_tagged else str(super().construct_scalar(node))

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        own: dict[Any, Any] = super().construct_mapping(node, deep)
        bases, fields = own.pop("<<", []), Fields()
        for base in reversed(bases if isinstance(bases, list) else [bases]):
            if isinstance(base, Fields):
                self.budget.spend(len(base))
                base.is_base = True
                fields.update(base)
        fields.update(own)
        fields.line = node.start_mark.line + 1
        fields.lines = {key.value: key.start_mark.line + 1 for key, _ in node.value}
        merged: dict[Any, Any] = fields
        return merged


def parse_yaml(text: str, budget: Budget) -> list[Any]:
    """Return the documents. Raises FileError and PyYAML's errors."""
    loader, documents = _Loader(text), []
    loader.budget = budget
    while loader.check_data():  # type: ignore[no-untyped-call]
        documents.append(loader.get_data())
    return documents
