"""Marks security findings about a broker's permissions as accepted risks, and reopens them.

The broker itself is never changed.
"""

from collections.abc import Sequence

from django.db import transaction

from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.findings.silences.models import Origin, Silence
from brokers.findings.silences.periods import end_silence
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.registry.models import Broker
from dashboard.access.queries.findings import TITLES, get_problem_code, split_open_and_accepted_findings
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role

_NAMES_LOGGED = 100


def accept_risks(actor: Actor, broker: Broker, findings: Sequence[AccessFinding], reason: str, days: int) -> None:
    """Mark findings as accepted risks for `days` days. Raises RefusedError."""
    first = findings[0]
    intent = {
        "code": first.code,
        "finding": TITLES.get(first.code, first.code),
        "names": sorted({finding.user for finding in findings})[:_NAMES_LOGGED],
        "vhost": sorted({finding.vhost for finding in findings})[:_NAMES_LOGGED],
        "expression": first.expression,
        "findings": len(findings),
        "reason": reason,
        "days": days,
    }
    with act(
        actor, "access.accept_risk", needs=Role.ADMINISTRATOR, broker=broker, subject=first.user, intent=intent
    ) as done:
        now_ms = clock.now_ms()
        terms = {
            "reason": reason,
            "created_by": actor.who[:150],
            "created_ms": now_ms,
            "ends_ms": now_ms + days * DAY_MS,
        }
        with transaction.atomic():
            # Lock the broker so that concurrent requests don't create duplicates.
            Broker.objects.select_for_update().get(pk=broker.pk)
            rows = [
                Silence(
                    origin=Origin.RISK,
                    broker=broker,
                    vhost=finding.vhost,
                    name=finding.user,
                    fault=get_problem_code(finding),
                    title=_describe_risk(finding),
                    **terms,
                )
                for finding in split_open_and_accepted_findings(broker, findings)[0]
            ]
            Silence.objects.bulk_create(rows, batch_size=500)
        done.detail = f"Accepted for {days} days."


def _describe_risk(finding: AccessFinding) -> str:
    title = TITLES.get(finding.code, finding.code)
    return f"{title} ({finding.permission} {finding.expression})" if finding.expression else title


def revoke_risk_acceptance(actor: Actor, risk: Silence) -> None:
    """Turn an accepted risk back into an open finding. Raises RefusedError."""
    # A refused attempt would show the finding's user in the member's own audit log.
    require_role(actor.rights, Role.OPERATOR, risk.broker)
    intent = {"finding": risk.title, "vhost": risk.vhost}
    with act(
        actor, "access.reopen_risk", needs=Role.ADMINISTRATOR, broker=risk.broker, subject=risk.name, intent=intent
    ) as done:
        end_silence(risk)
        done.detail = "Silence ended."
