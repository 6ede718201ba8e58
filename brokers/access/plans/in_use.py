"""Warns if a plan would remove a permission that is in use."""

from collections.abc import Iterator, Sequence
from typing import Final

from brokers.access.plans.steps import PlannedChange
from brokers.access.plans.warnings import PlanWarning
from brokers.access.records import RecordKind, Value
from brokers.access.usage.evidence import Usage, read_activity_per_user_and_vhost
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.registry.models import Broker

_DAYS: Final = 90
_MAX_WARNINGS, _NAMED = 50, 3


def warn_about_revoking_used_permissions(
    broker: Broker, steps: Sequence[PlannedChange], engine: Engine
) -> list[PlanWarning]:
    """Return a warning for each permission that the plan removes although it is in use."""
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
            more = f" and {len(lost) - _NAMED:,} more" if len(lost) > _NAMED else ""
            yield (
                f"{usage.user!r} loses {permission} access that it used in vhost {usage.vhost!r} in the last "
                f"{_DAYS} days: {', '.join(map(repr, lost[:_NAMED]))}{more}."
            )
