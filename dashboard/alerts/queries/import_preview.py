"""Describes the rules that importing a file would save."""

from collections.abc import Mapping
from dataclasses import dataclass

from brokers.alerts.files.import_file import ImportFile
from brokers.alerts.files.prometheus.result import Conversion
from brokers.alerts.files.rules_file import Difference
from brokers.alerts.models import Rule
from brokers.alerts.rules.document import document_to_rule
from brokers.alerts.text.rule_descriptions import ConditionText, describe_rule_scope, format_rule_condition
from brokers.core.text.formats import format_duration


@dataclass(frozen=True, slots=True)
class ImportRow:
    """An unsaved rule. `changes` has the old and new value of each field that differs from the stored rule."""

    rule: Rule
    scope: str
    condition: ConditionText
    options: list[str]
    is_new: bool
    changes: Mapping[str, tuple[object, object]]
    source: Conversion | None


def build_import_rows(file: ImportFile, diff: Difference) -> list[ImportRow]:
    """Return a row for each rule, starting with those that overwrite a stored rule."""
    added, changes = {rule.name for rule in diff.added}, {rule.name: fields for rule, fields in diff.changed}
    sources = {rule.name: item for item in file.conversions for rule in item.rules}
    rows = (
        ImportRow(
            rule,
            describe_rule_scope(rule),
            format_rule_condition(rule),
            _list_options(rule),
            rule.name in added,
            changes.get(rule.name, {}),
            sources.get(rule.name),
        )
        for rule in map(document_to_rule, file.documents)
    )
    return sorted(rows, key=lambda row: (not row.changes, not row.is_new))


def _list_options(rule: Rule) -> list[str]:
    delay = [f"Resolves after {format_duration(rule.resolve_after_ms / 1000)}"] if rule.resolve_after_ms else []
    return [*delay, *(f"{name}={value}" for name, value in rule.labels.items())]
