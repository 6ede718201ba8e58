"""Reports clients that stopped working after their permissions were reduced."""

from typing import Final

import msgspec
from django.db.models import Max, Q
from django.urls import reverse

from brokers.access.models import PlanStep
from brokers.access.plans.regressions import (
    REFUSAL_WATCH_MS,
    Regression,
    find_clients_broken_by_steps,
    find_recent_steps_that_reduced_access,
)
from brokers.access.records import RecordKind
from brokers.access.usage.evidence import Refusal
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core.large_tables import match_unindexed
from brokers.core.severity import Severity
from brokers.core.text.wording import format_truncated_list, join_as_english_list
from brokers.detection.clients.queues import find_queues_of_user, pair_with_vhost
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.registry.models import Broker

# While a change is watched, the check runs at every opportunity.
_WATCHING_EVERY_MS: Final = 8_000
# Finding absent clients reads all recorded activity, so without a new refusal or plan step it is done less often.
_RECHECK_MS: Final = 120_000
_NAMED: Final = 3
_REFUSED_ADVICE: Final = "Undo the change, or add the refused names to the user’s permissions. Then restart the client."
_ABSENT_ADVICE: Final = "Search the client’s log for ACCESS_REFUSED. If the client can’t start, undo the change."
# The permissions that an operation requires on the refused object, in the order in which RabbitMQ checks them.
_REQUIRED: Final[dict[tuple[str, str], tuple[str, ...]]] = {
    **{(f"{kind}.delete", kind): ("configure",) for kind in ("queue", "exchange")},
    **{(name, "queue"): ("read",) for name in ("basic.get", "basic.consume", "queue.purge")},
    **{(name, "queue"): ("write",) for name in ("queue.bind", "queue.unbind")},
    **{(name, kind): ("read",) for name in ("queue.bind", "queue.unbind") for kind in ("exchange", "topic")},
    **{(name, "exchange"): ("write", "read") for name in ("exchange.bind", "exchange.unbind")},
    **{("basic.publish", kind): ("write",) for kind in ("exchange", "topic")},
    ("queue.declare", "queue"): ("configure", "read"),
    ("queue.declare", "exchange"): ("write",),
    ("exchange.declare", "exchange"): ("configure", "read", "write"),
}


class _State(msgspec.Struct):
    checked_ms: int = 0
    # The times of the latest plan step and the latest refusal.
    latest_ms: tuple[int | None, int | None] = (None, None)


def find_access_problems(context: Context) -> Result:
    """Return a problem for each client that a recent permission change may have broken. Reads only stored data."""
    broker = context.broker
    now_ms = context.now_ms
    steps = PlanStep.objects.filter(match_unindexed("plan__broker", broker.pk), at_ms__gte=now_ms - REFUSAL_WATCH_MS)
    step_ms = steps.aggregate(at=Max("at_ms"))["at"]
    if step_ms is None:
        return Result()
    deleted = steps.filter(follows=True)
    failed_sign_in = Q(operation=UsageOperation.FAILED_SIGN_IN, user__in=deleted.values("user"))
    usage = Observation.objects.filter(broker=broker)
    latest = (
        usage.filter(kind).aggregate(at=Max("last_ms"))["at"]
        for kind in (Q(operation=UsageOperation.REFUSED), failed_sign_in)
    )
    state = _State(now_ms, (step_ms, max(filter(None, latest), default=None)))
    before = context.load_state(_State)
    # The permission history can be stored a moment after a step.
    is_settled = before.checked_ms - step_ms > _RECHECK_MS
    if is_settled and before.latest_ms == state.latest_ms and now_ms - before.checked_ms < _RECHECK_MS:
        return Result(list(context.previous), every_ms=_WATCHING_EVERY_MS)
    broken = find_clients_broken_by_steps(broker, find_recent_steps_that_reduced_access(broker, now_ms), now_ms)
    return Result([_build_finding(broker, one) for one in broken], every_ms=_WATCHING_EVERY_MS, state=state)


def _build_finding(broker: Broker, regression: Regression) -> Finding:
    step = regression.step
    member = step.by_whom or step.plan.applied_by
    what = "deleted the user" if step.follows else f"{'narrowed' if step.after else 'removed'} the permissions of"
    change = f"Plan {step.plan_id}, applied by {member}, {what} “{step.user}”."
    if regression.refusals:
        code, severity, title = "refused", "critical", "Access refused after a permission change"
        objects = list(dict.fromkeys(_describe_refusal(one, regression) for one in regression.refusals))
        detail = f"Since then, RabbitMQ has refused {format_truncated_list(objects[:_NAMED], len(objects))}."
    else:
        code, severity, title = "absent", "warning", "Client missing after a permission change"
        queues = [f"“{name}”" for name in regression.queues]
        stopped = f"consuming from {format_truncated_list(queues[:_NAMED], len(queues))}" if queues else "connecting"
        detail = f"The user has since stopped {stopped}."
    affected = [*regression.queues, *(one.name for one in regression.refusals if one.kind == "queue")]
    if regression.refusals or not affected:
        affected += find_queues_of_user(broker, step.vhost, step.user)
    return Finding(
        code=f"permissions.{code}_after_change",
        kind="user",
        vhost=step.vhost,
        name=step.user,
        severity=Severity(severity),
        title=title,
        detail=f"{change} {detail}",
        advice=_REFUSED_ADVICE if regression.refusals else _ABSENT_ADVICE,
        queues=pair_with_vhost(step.vhost, affected),
        caused_by=member,
        since_ms=regression.first_refused_ms,
        delay_ms=0 if regression.refusals else None,
        links=(
            ("Undo…", reverse("pages:access_undo_step", args=[broker.pk, step.plan_id, step.number])),
            ("View plan", reverse("pages:access_plan", args=[broker.pk, step.plan_id])),
        ),
    )


def _describe_refusal(refusal: Refusal, regression: Regression) -> str:
    """Return a text such as `configure access to exchange “retry”`. RabbitMQ 3.10 doesn't log the permission."""
    required = _REQUIRED.get((refusal.operation, refusal.kind), ())
    if regression.step.kind == RecordKind.PERMISSIONS and (current := regression.current):
        denied = [
            one for one in required or PERMISSIONS if not match_expression(current[one], refusal.name, Engine()).matches
        ]
        required = tuple(denied[:1] if required else denied)
    return f"{join_as_english_list(required, 'or')} access to {refusal.kind} “{refusal.name or refusal.vhost}”".lstrip()


DETECTOR = Detector(
    name="narrowing",
    label="Refused access check",
    detect=find_access_problems,
    schedule=Schedule.URGENT,
    source=Source.PERMISSIONS,
)
