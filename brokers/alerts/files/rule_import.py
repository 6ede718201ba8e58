"""Applies a rules file in a single transaction."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from django.db import transaction

from brokers.alerts.files.prometheus.result import IMPORTED
from brokers.alerts.files.rules_file import Difference, FileDifference, diff_rules
from brokers.alerts.models import Channel, Rule
from brokers.alerts.rules import rule_storage
from brokers.alerts.rules.document import RuleDocument, document_to_rule
from brokers.alerts.rules.warnings import list_import_warnings


def find_missing_channels(documents: Sequence[RuleDocument]) -> list[str]:
    """Return an error message for each rule that refers to a nonexistent channel."""
    channels = set(Channel.objects.values_list("name", flat=True))
    return [
        f"{rule.name}: There is no channel {' or '.join(map(repr, missing))}."
        for rule in documents
        if (missing := [name for name in (*rule.notify, *rule.escalate_to) if name not in channels])
    ]


def preview_rule_import(documents: Sequence[RuleDocument]) -> Difference:
    names = {document.name for document in documents}
    # Operators' rules are not expected in the file, so pruning must not delete them.
    rules = (rule for rule in Rule.objects.order_by("name") if not rule.self_service or rule.name in names)
    diff = diff_rules(documents, rules)
    return replace(diff, warnings=(*_warn_about_channels(documents), *list_import_warnings(documents)))


def _warn_about_channels(documents: Sequence[RuleDocument]) -> list[str]:
    """Warn if converted rules would notify nobody. Prometheus rules name no channel, because Alertmanager has those."""
    if Channel.objects.filter(enabled=True, fallback=True).exists():
        return []
    count = sum(
        IMPORTED in rule.note and rule.enabled and not (rule.notify or rule.notify_owners) for rule in documents
    )
    advice = "Mark a channel as a fallback, or choose channels for each rule after the import."
    return [f"No channel would be notified about {count:,} of the converted rules. {advice}"] if count else []


@transaction.atomic
def import_rules(documents: Sequence[RuleDocument], by_whom: str, *, prune: bool = False) -> Difference:
    """Add and update rules from a file, and return the changes. With `prune`, delete the rules that it lacks."""
    diff = preview_rule_import(documents)
    stored = {rule.name: rule for rule in Rule.objects.all()}
    for document in (*diff.added, *(document for document, _ in diff.changed)):
        rule = document_to_rule(document, stored.get(document.name))
        # Otherwise an operator who used the name first could still edit or disable the file's rule.
        rule.self_service = False
        rule_storage.save_rule(rule, by_whom)
    if prune:
        for name in diff.others:
            rule_storage.delete_rule(stored[name])
    return diff


def summarize_difference(diff: FileDifference[Any]) -> dict[str, Any]:
    """Return a JSON summary of the changes, for the audit log and the API."""
    return {
        "added": [rule.name for rule in diff.added],
        "changed": {rule.name: {name: list(pair) for name, pair in fields.items()} for rule, fields in diff.changed},
        "same": diff.same,
        "others": list(diff.others),
        "warnings": list(diff.warnings),
    }
