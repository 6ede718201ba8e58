"""Warns if a plan would remove a permission that is in use."""

from collections.abc import Iterator, Sequence
from typing import Final

from brokers.access.plans.steps import PlannedChange
from brokers.access.plans.warnings import PlanWarning
from brokers.access.records import RecordKind, Value
from brokers.access.usage.coverage import read_coverage
from brokers.access.usage.evidence import Usage, read_activity_per_user_and_vhost
from brokers.access.usage.operations import UsageSource
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import format_name_list
from brokers.registry.models import Broker

_DAYS: Final = 90
_MAX_WARNINGS: Final = 50


def warn_about_revoking_used_permissions(
    broker: Broker, steps: Sequence[PlannedChange], engine: Engine
) -> list[PlanWarning]:
    changes = {
        (step.key.user, step.key.vhost): (step.change.before, step.change.after)
        for step in steps
        if step.key.kind is RecordKind.PERMISSIONS and step.change.before is not None
    }
    usages = read_activity_per_user_and_vhost(broker, changes, clock.now_ms() - _DAYS * DAY_MS) if changes else {}
    texts = [
        text
        for key, (before, after) in changes.items()
        for text in _describe_lost_access(usages[key], before, after, engine)
    ]
    if len(texts) > _MAX_WARNINGS:
        texts[_MAX_WARNINGS - 1 :] = [f"{len(texts) - _MAX_WARNINGS + 1:,} more changes cut off access in use."]
    return [PlanWarning("in_use", Severity.WARNING, text) for text in texts]


def warn_about_unseen_clients(broker: Broker, steps: Sequence[PlannedChange]) -> Iterator[PlanWarning]:
    """Say what Warren can't know about the clients of the users that a plan deletes."""
    users = [step.key.user for step in steps if step.key.kind is RecordKind.USER and step.change.after is None]
    if not users:
        return
    now = clock.now_ms()
    events = read_coverage(broker.pk, now - _DAYS * DAY_MS, now)[UsageSource.EVENTS]
    evidence = "Without the event listener, it also misses short connections."
    if events.active:
        evidence = f"The event listener has recorded sign-ins for {formats.format_duration(events.covered_ms / 1000)}."
    says = (
        f"Warren can't know whether a client that isn't connected now, such as a nightly job or a script that calls "
        f"the management API, still uses {format_name_list(users)}. {evidence}"
    )
    yield PlanWarning("unseen_clients", Severity.NOTICE, says)


def is_permission_revoked(before: Value, after: Value, permission: str, name: str, engine: Engine) -> bool:
    """Return whether a change removes a permission on the named queue or exchange."""
    old, new = before[permission], after[permission]
    return (
        old != new
        and not match_expression(new, name, engine).matches
        and match_expression(old, name, engine).matches is not False
    )


def _describe_lost_access(usage: Usage, before: Value, after: Value | None, engine: Engine) -> Iterator[str]:
    if after is None:
        if usage.uses or usage.clients:
            yield f"{usage.user!r} used vhost {usage.vhost!r} in the last {_DAYS} days and loses access to it."
        return
    for permission in before:
        names = {use.name for use in usage.get_operations_requiring_permission(permission)}
        if lost := sorted(name for name in names if is_permission_revoked(before, after, permission, name, engine)):
            yield (
                f"{usage.user!r} loses {permission} access that it used in vhost {usage.vhost!r} in the last "
                f"{_DAYS} days: {format_name_list([repr(name) for name in lost])}."
            )
