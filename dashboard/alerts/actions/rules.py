"""Audited actions on alert rules.

An administrator of all brokers can edit any rule. Other users can edit only self-service rules (those not created by
such an administrator), and only for brokers and vhosts on which they have the operator role.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from django.db import IntegrityError

from brokers.alerts.files import rule_import
from brokers.alerts.files.rules_file import Difference
from brokers.alerts.models import Rule
from brokers.alerts.rules import rule_storage
from brokers.alerts.rules.document import RuleDocument, document_to_rule, dump_rule_document, rule_to_document
from brokers.core.units.patterns import unescape_glob
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Role
from dashboard.accounts.rule_access import RuleAccess, list_selectable_channels


class _ForbiddenError(ActionRefusedError):
    """The user isn't allowed to change this alert rule. The audit log records a refusal, and the user gets a 403."""


@contextmanager
def _audit_rule_action(
    actor: Actor, action: str, stored: Rule | None, draft: Rule | None, intent: Mapping[str, Any] | None = None
) -> Iterator[AuditedAction]:
    """Audit a change to a rule. The user must have access to both the `stored` rule and the new `draft`."""
    access = RuleAccess.from_rights(actor.rights)
    rules = [rule for rule in (stored, draft) if rule is not None]
    # Whoever reads a vhost's audit log must not see another vhost in the entry.
    places = {(unescape_glob(rule.broker), unescape_glob(rule.vhost)) for rule in rules}
    is_local = len(places) == 1 and all(map(access.may_view, rules)) and not actor.rights.is_global_admin
    broker_name, vhost = places.pop() if is_local else ("", "")
    broker = access.brokers.get(broker_name)
    try:
        with act(
            actor,
            action,
            needs=None,
            broker=broker,
            vhost=vhost if broker else "",
            subject=rules[-1].name,
            intent=intent,
        ) as done:
            if stored is not None and not access.may_edit(stored):
                if stored.self_service:
                    raise _ForbiddenError(access.describe_missing_role_for_rule(Role.OPERATOR))
                raise _ForbiddenError("Editing this rule requires the administrator role on all brokers.")
            if draft is not None and not access.has_role_on_rule(Role.OPERATOR, draft):
                raise _ForbiddenError(access.describe_missing_role_for_rule(Role.OPERATOR))
            yield done
    except _ForbiddenError as error:
        raise RefusedError(str(error)) from None


def save_rule(actor: Actor, document: RuleDocument, rule: Rule | None = None) -> Rule:
    """Add or update an alert rule. Raises ActionRefusedError and RefusedError."""
    intent = {
        "before": dump_rule_document(rule_to_document(rule)) if rule else {},
        "after": dump_rule_document(document),
    }
    action = "rule.change" if rule else "rule.add"
    with _audit_rule_action(actor, action, rule, document_to_rule(document), intent) as done:
        name_taken = ActionRefusedError(f"A rule named {document.name!r} already exists. Enter another name.")
        if Rule.objects.filter(name=document.name).exclude(pk=rule.pk if rule else 0).exists():
            raise name_taken
        _require_access_to_sum(actor, document)
        channels = {channel.name for channel in list_selectable_channels(actor.rights, rule)}
        if missing := [name for name in (*document.notify, *document.escalate_to) if name not in channels]:
            limit = "" if actor.rights.has_role(Role.VIEWER) else " among your teams' channels"
            raise ActionRefusedError(f"There is no channel {' or '.join(map(repr, missing))}{limit}.")
        row = rule or Rule(self_service=not actor.rights.is_global_admin)
        try:
            stored = rule_storage.save_rule(document_to_rule(document, row), actor.who)
        except IntegrityError:
            raise name_taken from None
        done.detail = "The rule is enabled." if stored.enabled else "The rule is disabled."
    return stored


def _require_access_to_sum(actor: Actor, document: RuleDocument) -> None:
    """The alert for a sum over several vhosts belongs to the broker, so its author must be able to see that."""
    if not document.sum or unescape_glob(document.vhost):
        return
    if not RuleAccess.from_rights(actor.rights).has_role_on_broker_and_vhost(Role.VIEWER, document.broker, ""):
        raise ActionRefusedError("A sum over several vhosts requires access to the whole broker. Name one vhost.")


def import_alert_rules(actor: Actor, documents: Sequence[RuleDocument], *, prune: bool = False) -> Difference:
    """Add and update alert rules from an imported file, and return what changed.

    With `prune`, rules that aren't in the file are deleted. Raises ActionRefusedError and RefusedError.
    """
    planned = rule_import.preview_rule_import(documents)
    with act(
        actor,
        "rule.apply",
        needs=Role.ADMINISTRATOR,
        subject=f"{len(documents)} rules",
        intent={**rule_import.summarize_difference(planned), "prune": prune},
    ) as done:
        if missing := rule_import.find_missing_channels(documents):
            raise ActionRefusedError(" ".join(missing))
        diff = rule_import.import_rules(documents, actor.who, prune=prune)
        deleted = f", {len(diff.others)} deleted" if prune and diff.others else ""
        done.detail = f"{len(diff.added)} added, {len(diff.changed)} changed{deleted}."
    return diff


def set_rule_enabled(actor: Actor, rule: Rule, on: bool) -> None:
    """Enable or disable a rule. Disabling it resolves its open alerts."""
    with _audit_rule_action(actor, "rule.on" if on else "rule.off", rule, None):
        rule.enabled = on
        rule_storage.save_rule(rule, actor.who)


def delete_rule(actor: Actor, rule: Rule) -> None:
    """Delete a rule with its alerts and their history."""
    with _audit_rule_action(actor, "rule.delete", rule, None, {"before": dump_rule_document(rule_to_document(rule))}):
        rule_storage.delete_rule(rule)
