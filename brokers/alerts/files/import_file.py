"""Reads a file of Warren or Prometheus rules, and decides which rules importing it would save."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.alerts.files.prometheus.names import adopt_earlier_names
from brokers.alerts.files.prometheus.result import IMPORTED, Conversion
from brokers.alerts.files.prometheus.sources import find_rules
from brokers.alerts.files.rules_file import RulesFileError, TooManyEntriesError, decode_file, read_rules
from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument, dump_rule_document, rule_to_document
from brokers.core.severity import Severity
from brokers.core.units.patterns import unescape_glob
from brokers.metrics.series.metrics import Kind

# A Prometheus rule can't set these fields, so importing it again keeps what was chosen in Warren.
_KEPT: Final = ("notify", "escalate_after", "mute_recurring", "enabled")


@dataclass(frozen=True, slots=True)
class ImportFile:
    """A file's rules. `conversions` is empty unless the file has Prometheus rules."""

    documents: list[RuleDocument]
    conversions: tuple[Conversion, ...] = ()

    def list_decimal_warnings(self) -> list[str]:
        return [f"{rule.name}: {warning}" for rule in self.documents for warning in rule.decimal_warnings]

    def summarize_conversions(self) -> list[dict[str, Any]]:
        """Return the conversions as JSON, for the API and the commands."""
        return [
            {
                **{name: getattr(item, name) for name in ("name", "line", "expr", "reason", "equivalent")},
                "rules": [dump_rule_document(rule) for rule in item.rules],
                "differences": list(item.differences),
            }
            for item in self.conversions
        ]


def read_import_file(data: bytes, broker: str = "") -> ImportFile:
    """Parse a file in either format, without using the database. Raises RulesFileError."""
    try:
        documents = read_rules(data)
    except TooManyEntriesError:
        raise
    except RulesFileError:
        if not (sources := find_rules(decode_file(data))):
            raise
    else:
        if broker:
            raise RulesFileError(["A broker can be chosen only for Prometheus rules. Set `broker` in each rule."])
        return ImportFile(documents)
    # Most processes never need the PromQL parser.
    from brokers.alerts.files.prometheus.convert import convert_rules  # noqa: PLC0415

    return _collect_rules(convert_rules(sources, broker))


def prepare_import(data: bytes, broker: str = "", *, prune: bool = False, is_accepted: bool = False) -> ImportFile:
    """Parse a file, and reconcile converted rules with the stored rules. Raises RulesFileError."""
    file = read_import_file(data, broker)
    if is_accepted and not file.documents:
        # For example, the output of a failed kubectl command.
        raise RulesFileError(["The file is empty, so there are no rules to convert."])
    if not file.conversions:
        return file
    if prune:
        raise RulesFileError(["Pruning would delete every rule that isn't in this Prometheus file. Import without it."])
    stored = {rule.name: rule for rule in Rule.objects.all()}
    names = {rule.name for rule in file.documents}
    unclaimed = {name: rule for name, rule in stored.items() if _is_imported(rule) and name not in names}
    return _collect_rules([_reconcile(item, stored, unclaimed) for item in file.conversions])


def _collect_rules(conversions: list[Conversion]) -> ImportFile:
    if documents := [rule for item in conversions for rule in item.rules]:
        return ImportFile(documents, tuple(conversions))
    reasons = (f"Line {item.line}: {item.name}: {item.reason} {item.equivalent}".strip() for item in conversions)
    raise RulesFileError(["No Prometheus rule could be converted.", *reasons])


def _is_imported(rule: Rule) -> bool:
    return IMPORTED in rule.note and not rule.self_service


def _reconcile(item: Conversion, stored: Mapping[str, Rule], unclaimed: dict[str, Rule]) -> Conversion:
    rules = []
    for document in (part for rule in item.rules for part in adopt_earlier_names(item.name, rule, unclaimed, stored)):
        rule = stored.get(document.name)
        if rule and not _is_imported(rule):
            reason = f"Warren has its own rule named “{rule.name}”. Rename one of the two."
            return replace(item, rules=(), differences=(), reason=reason)
        rules.append(_keep_settings(document, rule_to_document(rule)) if rule else document)
    return replace(item, rules=tuple(rules))


def _keep_settings(new: RuleDocument, old: RuleDocument) -> RuleDocument:
    is_broker_sum = new.sum and not unescape_glob(new.vhost)
    still_applies = {
        "broker": not new.broker,
        "escalate_to": new.severity is Severity.CRITICAL,
        "notify_owners": new.kind not in {Kind.NODE, Kind.BROKER} and not is_broker_sum,
        "work_queues_only": new.kind is Kind.QUEUE,
        "clear": all(getattr(new, name) == getattr(old, name) for name in ("measure", "above", "below")),
    }
    names = (*_KEPT, *(name for name, applies in still_applies.items() if applies))
    return new.model_copy(update={name: getattr(old, name) for name in names})
