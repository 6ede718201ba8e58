"""Finds Prometheus rules in YAML or JSON.

Rules are recognized by their fields at any depth, so Kubernetes resources, Helm values and API responses need no code
of their own.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import yaml

from brokers.alerts.files.rules_file import RulesFileError, report_yaml_errors
from brokers.core.nul_characters import replace_nul_characters

_RULE_WORD: Final = re.compile("alert|record|condition", re.IGNORECASE)
_ALERT_KEY: Final = re.compile(r"""\balert["']?\s*:""")
_EXPR_KEY: Final = re.compile(r"""\bexpr["']?\s*:""")
_CONTAINER: Final = re.compile(r"""(?:^|[{ \t])"?(?:groups|apiVersion|prometheusRule|rule_files)"?:""", re.MULTILINE)
_TEMPLATE: Final = re.compile(r"^[ \t]*\{[{%]|\.Values\b|\.Release\b|\{\{-? *(?:include|template) ", re.MULTILINE)
# Ansible users wrap rules in these tags to protect Prometheus's own placeholders.
_RAW_TAG: Final = re.compile(r"\{%-? *(?:end)?raw *-?%\}")
RENDER_FIRST: Final = "Render it first, for example with `helm template`, and import the output."
_API_NAMES: Final = {"query": "expr", "duration": "for", "keepfiringfor": "keep_firing_for"}
_GROUP_OPTIONS: Final = ("limit", "query_offset", "params", "enabled")

_Fields = Mapping[str, yaml.Node]


@dataclass(frozen=True, slots=True)
class SourceRule:
    """A rule as it is written, with the labels and options of its group. `problem` is why it can't be converted."""

    name: str = ""
    line: int = 0
    expr: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    problem: str = ""


def find_rules(text: str) -> list[SourceRule]:
    """Return a file's Prometheus rules, or none if it is another kind of file. Raises RulesFileError."""
    if not (_RULE_WORD.search(text) or _CONTAINER.search(text)):
        return []
    text = _RAW_TAG.sub("", text)
    finder = _Finder(steps_left=50_000 + 4 * len(text))
    try:
        rules = list(finder.search_text(text, SourceRule()))
    except RulesFileError as error:
        if _TEMPLATE.search(text):
            raise RulesFileError([f"This file looks like a template. {RENDER_FIRST}", *error.problems]) from None
        if _EXPR_KEY.search(text) or _CONTAINER.search(text):
            raise
        return []
    if rules and finder.has_warren_rules:
        raise RulesFileError(["The file has both Warren and Prometheus rules. Import them from separate files."])
    if not rules and not finder.has_warren_rules and _CONTAINER.search(text):
        advice = "Choose the file with the `alert` and `expr` fields, or the output of `helm template`."
        raise RulesFileError([f"The file has no alert rules. {advice}"])
    return rules


@dataclass(slots=True)
class _Finder:
    # Aliases can expand a few lines into millions of nodes.
    steps_left: int
    has_warren_rules: bool = False

    def search_text(self, text: str, outer: SourceRule) -> Iterator[SourceRule]:
        self._spend(len(text))
        if text.lstrip().startswith(("{", "[")):
            # JSON can be indented with tabs, which YAML forbids.
            text = text.replace("\t", " ")
        with report_yaml_errors(text, allows_aliases=True):
            for document in yaml.compose_all(text, yaml.SafeLoader):
                yield from self._search(document, outer)

    def _search(self, node: yaml.Node, outer: SourceRule) -> Iterator[SourceRule]:
        self._spend(1)
        if isinstance(node, yaml.MappingNode):
            yield from self._search_mapping(node, outer)
        elif isinstance(node, yaml.SequenceNode):
            # An incomplete rule is recognized by its neighbors, so that it isn't left out silently.
            has_rules = any(_is_rule(self._read_fields(item)) for item in node.value)
            for item in node.value:
                if has_rules and not self._read_fields(item).keys() & {"measure", "rules"}:
                    yield self._read_rule(item, outer)
                else:
                    yield from self._search(item, outer)
        else:
            self._spend(len(node.value) // 10)
            if _ALERT_KEY.search(node.value) and _EXPR_KEY.search(node.value):
                yield from self._search_embedded_file(node, outer)

    def _search_mapping(self, node: yaml.Node, outer: SourceRule) -> Iterator[SourceRule]:
        fields = self._read_fields(node)
        if "measure" in fields:
            self.has_warren_rules = True
        elif _is_rule(fields):
            yield self._read_rule(node, outer)
        else:
            if "rules" in fields:
                options = {name: _get_text(fields[name]) for name in _GROUP_OPTIONS if name in fields}
                outer = replace(outer, labels=self._read_texts(fields.get("labels")), options=options)
            for name, value in fields.items():
                # kubectl keeps an older copy of a resource in its metadata.
                if name != "metadata":
                    yield from self._search(value, outer)

    def _search_embedded_file(self, node: yaml.Node, outer: SourceRule) -> Iterator[SourceRule]:
        start, is_block = node.start_mark.line + 1, getattr(node, "style", None) == "|"
        try:
            for rule in self.search_text(node.value, outer):
                yield replace(rule, line=start + rule.line if is_block else start)
        except RulesFileError as error:
            raise RulesFileError([f"In the file embedded at line {start}: {error}"]) from None

    def _read_rule(self, node: yaml.Node, outer: SourceRule) -> SourceRule:
        fields, texts = self._read_fields(node), self._read_texts(node)
        line = node.start_mark.line + 1
        if _is_grafana_rule(fields):
            title = texts.get("title") or self._read_texts(fields.get("grafana_alert")).get("title", "")
            problem = (
                "This is a Grafana-managed rule. Write its query and threshold as one `expr`, with an `alert` name."
            )
            return SourceRule(title, line, problem=problem)
        if _is_api_rule(fields):
            names = {**_API_NAMES, "name": "alert" if texts["type"] == "alerting" else "record"}
            texts = {names[name]: text for name, text in texts.items() if name in names}
        name, expr = texts.pop("alert", ""), texts.pop("expr", "")
        if "record" in texts:
            return SourceRule(texts["record"], line, expr, problem="This is a recording rule, not an alert.")
        return SourceRule(
            name,
            line,
            expr,
            {**outer.options, **{key: text for key, text in texts.items() if key not in {"labels", "annotations"}}},
            {**outer.labels, **self._read_texts(fields.get("labels"))},
            self._read_texts(fields.get("annotations")),
            "" if name and expr else "A rule requires both `alert` and `expr`.",
        )

    def _read_texts(self, node: yaml.Node | None) -> dict[str, str]:
        texts = {name: _get_text(value) for name, value in self._read_fields(node).items()}
        self._spend(sum(map(len, texts.values())) // 10)
        return texts

    def _read_fields(self, node: yaml.Node | None) -> _Fields:
        """Return a mapping's values by lowercase key, including those merged with `<<`."""
        merged: dict[str, yaml.Node] = {}
        own: dict[str, yaml.Node] = {}
        self._spend(1)
        for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
            name = _get_text(key)
            self._spend(1 + len(name) // 10)
            if name == "<<":
                for base in reversed(value.value) if isinstance(value, yaml.SequenceNode) else [value]:
                    merged.update(self._read_fields(base))
            elif name in own:
                raise yaml.MarkedYAMLError(problem=f'duplicate key "{name:.80}"', problem_mark=key.start_mark)
            else:
                own[name] = value
        return merged | {name if name.lower() in own else name.lower(): value for name, value in own.items()}

    def _spend(self, steps: int) -> None:
        self.steps_left -= steps
        if self.steps_left < 0:
            raise RulesFileError(["The file's aliases (*name) expand to too much data. Use fewer aliases."])


def _get_text(node: yaml.Node) -> str:
    if not isinstance(node, yaml.ScalarNode):
        # YAML reads an unquoted {{ placeholder }} as a mapping whose key is a mapping.
        is_template = isinstance(node, yaml.MappingNode) and node.value and isinstance(node.value[0][0], type(node))
        return "{{…}}" if is_template else "…"
    text: str = "" if node.tag.endswith(":null") else node.value
    # JSON escapes an emoji as two surrogates, which PyYAML doesn't join.
    return replace_nul_characters(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")).strip()


def _is_rule(fields: _Fields) -> bool:
    is_named = "alert" in fields or "record" in fields
    return (is_named and bool(fields.keys() & {"expr", "for"})) or _is_api_rule(fields) or _is_grafana_rule(fields)


def _is_api_rule(fields: _Fields) -> bool:
    return fields.keys() >= {"query", "type"} and fields["type"].value in ("alerting", "recording")


def _is_grafana_rule(fields: _Fields) -> bool:
    return "grafana_alert" in fields or fields.keys() >= {"title", "condition", "data"}
