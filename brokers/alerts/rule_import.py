"""Applying a file of rules: what it adds and changes is written in one transaction."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from django.db import transaction

from brokers.alerts import rule_storage
from brokers.alerts.document import RuleDocument, rule_of
from brokers.alerts.models import Channel, Rule
from brokers.alerts.rules_file import Difference, difference


def missing_channels(documents: Sequence[RuleDocument]) -> dict[str, str]:
    """Return for each rule that names channels which do not exist a sentence about them."""
    channels = set(Channel.objects.values_list("name", flat=True))
    missing = {document.name: [name for name in document.notify if name not in channels] for document in documents}
    return {
        rule: f"There is no channel {' or '.join(repr(name) for name in names)}."
        for rule, names in missing.items()
        if names
    }


def compare(documents: Sequence[RuleDocument]) -> Difference:
    """Return what applying these rules would change."""
    return difference(documents, Rule.objects.order_by("name"))


@transaction.atomic
def apply(documents: Sequence[RuleDocument], by_whom: str, *, prune: bool = False) -> Difference:
    """Add and change rules as a file says; `prune`: delete those that it does not have. Return what was changed."""
    diff = compare(documents)
    stored = {rule.name: rule for rule in Rule.objects.all()}
    for document in (*diff.added, *(document for document, _ in diff.changed)):
        rule_storage.store(rule_of(document, stored.get(document.name)), by_whom)
    if prune:
        for name in diff.others:
            rule_storage.remove(stored[name])
    return diff


def summary(diff: Difference) -> dict[str, Any]:
    """Return a difference for the audit trail and for programs."""
    return {
        "added": [rule.name for rule in diff.added],
        "changed": {rule.name: {name: list(pair) for name, pair in fields.items()} for rule, fields in diff.changed},
        "same": diff.same,
        "others": list(diff.others),
    }
