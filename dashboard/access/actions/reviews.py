"""Audited actions on access reviews, which check whether RabbitMQ users still need their permissions.

Operators can decide to keep, narrow or remove each user's access. Administrators can also start a review, apply its
decisions and close it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from brokers.access import definitions
from brokers.access.analysis.all_findings import compute_all_security_findings, merge_usage_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.live_reading import fetch_live_access
from brokers.access.models import Plan
from brokers.access.plans.edits import EditError
from brokers.access.plans.plan_runner import PlanError
from brokers.access.reviews import decisions, lifecycle, trials
from brokers.access.reviews.decisions import DecisionInput
from brokers.access.reviews.lifecycle import NewReview
from brokers.access.reviews.models import Entry, Review
from brokers.access.reviews.reading import ReviewData, ReviewError, fetch_permissions_and_usage
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.text.wording import format_quantity
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.access.queries.reviews.report import build_report, compute_report_checksum, encode_report
from dashboard.access.queries.reviews.report_members import encode_current_members
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Rights, Role


class ReviewRefusedError(ActionRefusedError):
    """An action on an access review was refused, and nothing changed. `field` names the invalid input, if any."""

    def __init__(self, message: str, field: str = "") -> None:
        super().__init__(message)
        self.field = field


def read_permission_suggestions(rights: Rights, broker: Broker, vhost: str, user: str, days: int) -> ReviewData:
    """Without a `user`, cover all users of the vhost. Raises RefusedError and ReviewRefusedError."""
    require_role(rights, Role.OPERATOR, broker, vhost)
    with _convert_review_errors(rights, broker):
        return fetch_permissions_and_usage(broker, vhost, clock.now_ms() - days * DAY_MS, user)


def start_review(actor: Actor, broker: Broker, new: NewReview) -> Review:
    intent = {"vhost": new.vhost, "days": new.days, "lead": new.lead, "due": str(new.due or "")}
    with (
        act(
            actor,
            "access.review_start",
            needs=Role.ADMINISTRATOR,
            broker=broker,
            subject=new.name,
            intent=intent,
        ) as done,
        _convert_review_errors(actor.rights, broker),
    ):
        review = lifecycle.start_review(broker, new, actor.who)
        done.detail = f"Started review {review.pk}."
    return review


def record_decision_for_entry(actor: Actor, review: Review, entry: Entry, verdict: DecisionInput) -> Entry:
    intent = {"review": review.pk, "decision": verdict.decision.value, "comment": verdict.comment}
    with (
        act(
            actor,
            "access.review_decide",
            needs=Role.OPERATOR,
            broker=review.broker,
            vhost=entry.vhost,
            subject=entry.user,
            intent=intent,
        ) as done,
        _convert_review_errors(actor.rights, review.broker),
    ):
        decided = decisions.record_decision(review, entry.pk, verdict, actor.who)
        done.record_change(_get_decision_values(entry), _get_decision_values(decided))
        done.detail = f"Decided to {decided.decision} access."
    return decided


def record_decisions_for_remaining_entries(
    actor: Actor, review: Review, comment: str, *, use_suggestions: bool, seen: str, include_tentative: bool = False
) -> int:
    """Return the number of entries. Without `use_suggestions`, each user keeps its current permissions."""
    intent = {"decision": "suggested" if use_suggestions else "keep", "comment": comment}
    if include_tentative:
        intent["scope"] = "including suggestions with little evidence"
    with _audit_review_action(actor, review, "access.review_decide", Role.OPERATOR, **intent) as done:
        count = decisions.record_remaining_decisions(
            review, actor.who, comment, use_suggestions=use_suggestions, seen=seen, include_tentative=include_tentative
        )
        done.detail = f"Recorded {format_quantity(count, 'decision')}."
    return count


def refresh_review(actor: Actor, review: Review) -> int:
    """Update an access review with the current permissions and usage. Return how many entries must be decided again."""
    with _audit_review_action(actor, review, "access.review_refresh", Role.OPERATOR):
        return lifecycle.refresh_review(review)


def create_plan_from_decisions(actor: Actor, review: Review) -> Plan:
    require_role(actor.rights, Role.ADMINISTRATOR, review.broker)
    with _convert_review_errors(actor.rights, review.broker):
        return trials.create_plan_and_continue_trial(review, actor.who)


def close_review(actor: Actor, review: Review) -> None:
    """Close an access review and store its final report, after rechecking the broker's current permissions."""
    broker = review.broker
    with _audit_review_action(actor, review, "access.review_close", Role.ADMINISTRATOR) as done:
        lifecycle.refresh_review(review)
        index = PermissionIndex(definitions.fetch_users_and_permissions(broker), broker=broker)
        findings = merge_usage_findings(index, compute_all_security_findings(index))
        live = fetch_live_access(broker, index.access)
        findings = live.add_findings(findings)
        backends = list_external_auth_backends(broker.pk)

        def freeze(closed: Review) -> str:
            closed.members = encode_current_members(closed)
            closed.save(update_fields=["members"])
            return encode_report(build_report(closed, index, findings, live, backends))

        lifecycle.close_review(review, actor.who, freeze)
        done.detail = f"Closed. The report’s SHA-256 is {compute_report_checksum(review)}."


def delete_review(actor: Actor, review: Review) -> None:
    with _audit_review_action(actor, review, "access.review_delete", Role.ADMINISTRATOR):
        lifecycle.delete_review(review)


@contextmanager
def _audit_review_action(
    actor: Actor, review: Review, action: str, role: Role, **intent: Any
) -> Iterator[AuditedAction]:
    vhost = review.vhost if role is Role.OPERATOR else ""
    intent = {"review": review.pk, **intent}
    with (
        act(actor, action, needs=role, broker=review.broker, vhost=vhost, subject=review.name, intent=intent) as done,
        _convert_review_errors(actor.rights, review.broker),
    ):
        yield done


def _get_decision_values(entry: Entry) -> dict[str, str]:
    return {"decision": entry.decision, "comment": entry.comment, **entry.patterns}


@contextmanager
def _convert_review_errors(rights: Rights, broker: Broker) -> Iterator[None]:
    try:
        yield
    except ReviewError as error:
        raise ReviewRefusedError(str(error), error.field) from error
    except PlanError as error:
        raise ReviewRefusedError(str(error)) from error
    except EditError as error:
        raise ReviewRefusedError(error.detail) from error
    except BrokerError as error:
        # A broker error can name hosts and users that a member limited to some vhosts may not see.
        detail = f"{error.detail} {error.remedy}".strip()
        hidden = f"Permissions on {broker.name} are currently unavailable."
        raise ReviewRefusedError(detail if rights.has_role(Role.OPERATOR, broker.pk) else hidden) from error
