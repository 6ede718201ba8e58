"""Finds the changes made in Warren that something else has reverted, such as an operator or a definitions import."""

import datetime as dt
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import dropwhile, takewhile
from typing import Final

from django.db.models import Q

from brokers.access.history import get_record_key
from brokers.access.member_changes import GATEWAY
from brokers.access.models import AccessChange
from brokers.access.records import Key, RecordKind, is_same_value
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.rabbitmq.permissions.findings import AccessFinding, quote_regex_for_display
from brokers.registry.models import Broker

_PERIOD_MS: Final = 90 * DAY_MS
# The gateway's clients are tools such as Terraform.
_IN_WARREN: Final = (Q(plan__isnull=False) | ~Q(by_whom="")) & Q(author="")
_GRANTING: Final = frozenset({RecordKind.USER, RecordKind.PERMISSIONS, RecordKind.TOPIC_PERMISSIONS})
_SUBJECTS: Final = {
    RecordKind.USER: "user {user}",
    RecordKind.VHOST: "vhost {vhost}",
    RecordKind.USER_LIMITS: "the limits of {user}",
    RecordKind.VHOST_LIMITS: "the limits of vhost {vhost}",
    RecordKind.PERMISSIONS: "the permissions of {user} in {vhost}",
    RecordKind.TOPIC_PERMISSIONS: "the topic permissions of {user} on {exchange} in {vhost}",
}


def iter_revert_findings(broker: Broker, now_ms: int) -> Iterator[AccessFinding]:
    """Yield a finding for each user, vhost, permission or limit that is back to a value that Warren had replaced."""
    recent = AccessChange.objects.filter(broker=broker, at_ms__gte=now_ms - _PERIOD_MS)
    own = recent.filter(_IN_WARREN)
    # Only the users that were changed both in Warren and outside. A vhost's records have no user.
    outside = recent.exclude(_IN_WARREN).filter(user__in=own.values("user"))
    histories = defaultdict[Key, list[AccessChange]](list)
    for change in recent.filter(user__in=outside.values("user")).order_by("-at_ms", "-pk").iterator():
        # A new password alone leaves the record as it was.
        if not is_same_value(key := get_record_key(change), change.before, change.after):
            histories[key].append(change)
    for key, newest_first in histories.items():
        if reverted := _find_reverted_change(key, newest_first):
            yield _build_finding(key, reverted, newest_first[0])


def _find_reverted_change(key: Key, newest_first: Sequence[AccessChange]) -> AccessChange | None:
    current = newest_first[0]
    # Tools that enforce a configuration delete nothing that they didn't create, so a deletion is no revert.
    if _is_from_warren(current) or current.after is None:
        return None
    series = list(takewhile(_is_from_warren, dropwhile(lambda one: not _is_from_warren(one), newest_first)))
    if not series or is_same_value(key, series[0].after, current.after):
        return None
    return series[0] if any(is_same_value(key, one.before, current.after) for one in series) else None


def _is_from_warren(change: AccessChange) -> bool:
    return bool(change.plan_id or change.by_whom) and not change.author


def _build_finding(key: Key, own: AccessChange, revert: AccessChange) -> AccessFinding:
    author, source = _identify_author(revert.author)
    subject = _SUBJECTS[key.kind].format(**key._asdict())
    member = (own.by_whom or "a member") + (f" (plan {own.plan_id})" if own.plan_id else "")
    when = dt.datetime.fromtimestamp(revert.at_ms / 1000, dt.UTC)
    says = (
        f"{author} restored {subject} ({when:%Y-%m-%d %H:%M} UTC), after {member} {_describe_change(own, revert)}. "
        f"Make the same change in {source}, or it will be reverted again."
    )
    severity = Severity.WARNING if key.kind in _GRANTING else Severity.NOTICE
    # An accepted risk covers only this revert.
    return AccessFinding("reverted", severity, says, key.user, key.vhost, patterns=(str(revert.pk),))


def _identify_author(author: str) -> tuple[str, str]:
    """Return who reverted a change, and where the old value is probably kept."""
    if not author:
        return "Something else", "the definitions file, operator resource or Terraform code that manages it"
    if author == GATEWAY:
        return "A gateway client", "the tool that uses the gateway, such as Terraform"
    if author == "RabbitMQ":
        return "A definitions import", "the definitions file that RabbitMQ loads"
    if author == "rabbitmqctl":
        return "A rabbitmqctl command", "the script or playbook that runs the command"
    if author.startswith("default_user_"):
        # The cluster operator generates this user, and the topology operator signs in with it.
        return f"RabbitMQ user {author}, probably the Kubernetes topology operator,", "the Kubernetes resource"
    return f"RabbitMQ user {author}", "the tool that signs in as that user, such as Terraform"


def _describe_change(own: AccessChange, revert: AccessChange) -> str:
    if own.after is None:
        return "had deleted it" if own.kind in {RecordKind.USER, RecordKind.VHOST} else "had cleared them"
    restored = revert.after or {}
    names = [name for name in {**own.after, **restored} if own.after.get(name) != restored.get(name)]
    return "had set " + ", ".join(f"{name} to {_format_value(own.after.get(name))}" for name in names)


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return " and ".join(value) or "none"
    return quote_regex_for_display(value) if isinstance(value, str) else "unlimited" if value is None else str(value)
