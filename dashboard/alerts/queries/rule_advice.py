"""What the rule form reports about other rules and about a rule's channels."""

from __future__ import annotations

from brokers.alerts.channels.services import list_channel_warnings
from brokers.alerts.models import Channel, Rule
from brokers.alerts.selection import build_scope, build_scope_matcher
from brokers.alerts.text.rule_descriptions import describe_condition_with_duration
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.rights import Rights, Role
from dashboard.accounts.rule_access import RuleAccess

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


def has_fallback_channel() -> bool:
    return Channel.objects.filter(enabled=True, fallback=True).exists()


def list_delivery_warnings(rights: Rights, rule: Rule) -> list[str]:
    """Return a warning for each of a rule's channels that can't send, or one if the rule notifies nobody."""
    if not (rule.notify or rule.notify_owners or has_fallback_channel()):
        return ["It has no channel, so nobody is notified. Its alerts still appear under Problems."]
    failing = Channel.objects.filter(name__in=[*rule.notify, *rule.escalate_to], enabled=True).exclude(last_error="")
    if rights.has_role(Role.VIEWER):
        return [warning for channel in failing for warning in list_channel_warnings(channel)]
    return [f"The channel “{channel.name}” can’t send. Ask an administrator of all brokers." for channel in failing]
