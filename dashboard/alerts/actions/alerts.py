"""Audited actions on alerts: acknowledging and silencing."""

from dataclasses import dataclass

from brokers.alerts.models import Alert, Rule
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.core import clock
from brokers.core.severity import get_highest_severity
from brokers.core.units.patterns import escape_glob
from brokers.findings.models import AcknowledgmentScope
from brokers.findings.silences import periods
from brokers.findings.silences.models import Silence
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.problems.acknowledgments import Acknowledgment, store_acknowledgment
from brokers.problems.broker_problems import load_broker_problems
from brokers.problems.sources import ProblemSelection
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.pattern_check import ANY_KIND
from brokers.registry.selection import EVERYTHING, NameSelection
from dashboard.accounts import members
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Rights, Role
from dashboard.accounts.rule_access import RuleAccess, is_rule_applicable
from dashboard.common.queues.visible_patterns import build_pattern_check

VHOST_NEEDS_BROKER = "Select a broker to silence a vhost."


def acknowledge_alert(actor: Actor, alert: Alert, comment: str = "") -> bool:
    """Acknowledge an alert's problem up to the alert's severity. Return False if the alert has ended."""
    fault = get_problem_identity_for_alert(alert)
    intent = {"comment": comment, "alerts": [alert.pk], "names": [alert.object]}
    with act(
        actor,
        "alert.acknowledge",
        needs=Role.OPERATOR,
        broker=alert.broker,
        vhost=fault.vhost,
        queues=[fault.queue],
        subject=alert.object,
        intent=intent,
    ):
        now_ms = clock.now_ms()
        listed = load_broker_problems(alert.broker, now_ms, ProblemSelection(fault.vhost, fault.kind, fault.name))
        problem = next((one for one in listed.problems if any(own.id == alert.pk for own in one.alerts)), None)
        if problem is None:
            return False
        covered = problem.stored.acknowledged_severity if problem.stored else ""
        severity = get_highest_severity([alert.severity, covered or alert.severity])
        given = Acknowledgment(now_ms, actor.who[:150], comment, AcknowledgmentScope.PROBLEM)
        store_acknowledgment([problem], given, severity, now_ms)
    return True


@dataclass(frozen=True, slots=True, kw_only=True)
class SilenceDocument:
    """A silence from the form or the API. Without `starts_ms`, it starts immediately.

    Without `rule_id` or `broker_id`, it applies to all rules or all brokers.
    `selection` is matched against the name of the queue or other object that an alert is about.
    """

    reason: str
    ends_ms: int | None = None
    weekly: WeeklyHours | None = None
    starts_ms: int | None = None
    rule_id: int | None = None
    broker_id: int | None = None
    vhost: str = ""
    selection: NameSelection = EVERYTHING


def create_silence(actor: Actor, document: SilenceDocument) -> Silence:
    """Create a silence, which mutes notifications for matching alerts until it ends.

    Raises SilenceError for invalid input, RefusedError if the user isn't an operator, and Http404 if the user can't see
    the broker or vhost.
    """
    broker = get_broker_or_404(actor.rights, document.broker_id) if document.broker_id is not None else None
    rule = Rule.objects.filter(pk=document.rule_id).first() if document.rule_id is not None else None
    problems = {}
    if document.rule_id is not None and not (
        rule and _can_select_rule_for_silence(actor.rights, rule, broker, document.vhost)
    ):
        problems["rule_id"] = "There is no such rule."
    if document.vhost and broker is None:
        problems["vhost"] = VHOST_NEEDS_BROKER
    if broker is not None and document.vhost:
        require_vhost_access(actor.rights, broker, document.vhost)
        unknown = get_error_if_vhost_is_unknown(actor.rights, broker, document.vhost)
        problems |= {"vhost": unknown} if unknown else {}
    if problems:
        raise periods.SilenceError(problems)
    intent = {
        "reason": document.reason,
        **describe_period(document.ends_ms, document.weekly),
        "rule": rule.name if rule else "",
        **{name: value for name, value in document.selection.to_fields("object").items() if value or name == "object"},
    }
    subject = _name_objects(document.selection) or document.vhost
    with act(
        actor, "alert.silence", needs=Role.OPERATOR, broker=broker, vhost=document.vhost, subject=subject, intent=intent
    ):
        return periods.create_silence(
            reason=document.reason,
            ends_ms=document.ends_ms,
            weekly=document.weekly,
            by_whom=actor.who,
            starts_ms=document.starts_ms,
            rule=rule,
            broker=broker,
            vhost=document.vhost,
            selection=document.selection,
        )


def list_silence_warnings(rights: Rights, document: SilenceDocument) -> list[str]:
    """Return a warning if one of a silence's names or exclusions matches nothing."""
    if document.selection.is_everything:
        return []
    kind = "queue" if document.selection.is_queues_only else ANY_KIND
    check = build_pattern_check(rights, document.broker_id)
    warning = check.find_warning(kind, "", escape_glob(document.vhost), document.selection)
    return [warning] if warning else []


def describe_period(ends_ms: int | None, weekly: WeeklyHours | None) -> dict[str, object]:
    """Return when a silence applies, for the audit log."""
    return {"weekly": str(weekly)} if weekly else {"ends_ms": ends_ms}


def _name_objects(selection: NameSelection) -> str:
    return selection.summarize("queues" if selection.is_queues_only else "objects")


def _can_select_rule_for_silence(rights: Rights, rule: Rule, broker: Broker | None, vhost: str) -> bool:
    """A silence shows the rule's name, so the user must be allowed to view the rule, or silence where it applies."""
    if RuleAccess.from_rights(rights).may_view(rule):
        return True
    return broker is not None and is_rule_applicable(rule, broker, vhost)


def get_error_if_vhost_is_unknown(rights: Rights, broker: Broker, vhost: str) -> str:
    """Return an error message if the vhost doesn't exist on the broker, or "" if it does.

    For a user without the operator role on the vhost, always return "", to avoid revealing which vhosts exist.
    """
    if not rights.has_role(Role.OPERATOR, broker.pk, vhost):
        return ""
    matching, vhosts = members.find_matching_vhosts(broker, escape_glob(vhost))
    # No vhosts are known before the first poll, and a vhost that was just created has not been polled yet.
    if matching or not vhosts or _vhost_exists_on_broker(broker, vhost):
        return ""
    return f"{broker.name} has no vhost “{vhost}”. Enter an exact name, not a pattern."


def _vhost_exists_on_broker(broker: Broker, vhost: str) -> bool:
    """Query the broker to check whether a vhost exists. Return False if polling is paused or the request fails."""
    if broker.paused:
        return False
    try:
        vhosts = get_http_clients(broker).api.list_vhosts()
        return any(record.name == vhost for record in vhosts)
    except BrokerError, DecryptionError:
        return False


def end_silence(actor: Actor, silence: Silence, *, keep_series: bool = False) -> None:
    """End a silence now, or only its current weekly period. Requires the same role as creating it."""
    subject = _name_objects(silence.selection) or silence.reason
    intent = {"reason": silence.reason, "rule": silence.rule.name if silence.rule else ""}
    with act(
        actor,
        "alert.unsilence",
        needs=Role.OPERATOR,
        broker=silence.broker,
        vhost=silence.vhost,
        queues=silence.queues,
        subject=subject,
        intent=intent,
    ) as done:
        if keep_series and silence.weekly:
            periods.end_period(silence)
            done.detail = "Ended only the current period."
        else:
            periods.end_silence(silence)
            done.detail = "Ended all periods." if silence.weekly else ""
