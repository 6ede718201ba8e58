"""What the rule form reports about other rules and about a rule's channels."""

from collections.abc import Collection
from copy import copy

from brokers.alerts.models import Channel, Rule
from brokers.alerts.rules.selection import build_scope, build_scope_matcher
from brokers.alerts.text.rule_descriptions import describe_condition_with_duration
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.services import list_channel_warnings
from dashboard.accounts.rights import Role
from dashboard.accounts.rule_access import RuleAccess
from dashboard.alerts.queries.recipients import Recipients
from dashboard.alerts.queries.rule_recipients import RuleRecipients

_LISTED = 5


def list_similar_rules(access: RuleAccess, draft: Rule) -> list[tuple[Rule, str]]:
    """If a draft names one object, return the visible rules that watch the same metric on it, with their conditions."""
    name, scope = draft.selection.only_name, build_scope(draft)
    if not name and scope.kind is not Kind.BROKER:
        return []
    is_selected, similar = build_scope_matcher(scope), {}
    others = Rule.objects.filter(kind=draft.kind, measure=draft.measure, sum=False).order_by("name")
    scopes = [(rule, build_scope(rule)) for rule in others if access.may_view(rule)]
    for broker in access.brokers.values():
        if not (scopes and scope.matches_broker(broker.name) and (snapshot := get_latest_snapshot(broker.pk))):
            continue
        objects = [one for one in snapshot.table(scope.kind).objects if one.name == name and is_selected(one)]
        for rule, other in scopes:
            if other.matches_broker(broker.name) and (not name or any(map(build_scope_matcher(other), objects))):
                similar[rule] = describe_condition_with_duration(rule)
    return list(similar.items())[:_LISTED]


def describe_draft_recipients(
    access: RuleAccess, draft: Rule, selectable: Collection[str], *, adds_channel: bool
) -> Recipients:
    """Return who would get a rule's problems once it is saved, together with the channel that its form is adding."""
    # Routes are cached by model instance, which requires an ID.
    unsaved = [Channel(pk=0, name="the new channel")] if adds_channel else []
    rule = copy(draft)
    rule.pk = 0
    rule.notify = [name for name in draft.notify if name in selectable] + [channel.name for channel in unsaved]
    rule.escalate_to = [name for name in draft.escalate_to if name in selectable]
    return RuleRecipients(access, unsaved).describe_rule(rule)


def list_delivery_warnings(access: RuleAccess, rule: Rule) -> list[str]:
    """Return a warning for each of a rule's channels that can't send, and one if any of its problems go to nobody."""
    recipients = RuleRecipients(access).describe_rule(rule)
    warnings = []
    if recipients.unrouted:
        extent = f" for {recipients.unrouted}" if recipients.channels else ""
        warnings.append(f"It has no channel{extent}, so nobody is notified.")
    failing = Channel.objects.filter(name__in=[*rule.notify, *rule.escalate_to], enabled=True).exclude(last_error="")
    for channel in failing:
        if access.rights.has_role(Role.VIEWER):
            warnings += list_channel_warnings(channel)
        else:
            warnings.append(f"The channel “{channel.name}” can’t send. Ask an administrator of all brokers.")
    return warnings
