"""Marks security findings about a broker's permissions as accepted risks, and reopens them.

The broker itself is never changed.
"""

import datetime as dt
from collections.abc import Sequence
from operator import attrgetter

from django.db import transaction

from brokers.access.accepted_risks import KEY, AcceptedRisk
from brokers.core import clock
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.registry.models import Broker
from dashboard.access.queries.findings import TITLES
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
        now = clock.now()
        with transaction.atomic():
            # Lock the broker so that concurrent requests don't create duplicates.
            Broker.objects.select_for_update().get(pk=broker.pk)
            AcceptedRisk.objects.filter(broker=broker, until__lte=now).delete()
            accepted = set(AcceptedRisk.objects.filter(broker=broker).values_list(*KEY))
            rows = [
                AcceptedRisk(
                    **dict(zip(KEY, key, strict=True)),
                    broker=broker,
                    reason=reason,
                    accepted_by=actor.who[:150],
                    accepted_at=now,
                    until=now + dt.timedelta(days=days),
                )
                for key in map(attrgetter(*KEY), findings)
                if key not in accepted
            ]
            AcceptedRisk.objects.bulk_create(rows, batch_size=500)
        done.detail = f"Accepted for {days} days."


def revoke_risk_acceptance(actor: Actor, risk: AcceptedRisk) -> None:
    """Turn an accepted risk back into an open finding. Raises RefusedError."""
    # A refused attempt would show the finding's user in the member's own audit log.
    require_role(actor.rights, Role.OPERATOR, risk.broker)
    intent = {"code": risk.code, "finding": TITLES.get(risk.code, risk.code), "vhost": risk.vhost}
    with act(
        actor, "access.reopen_risk", needs=Role.ADMINISTRATOR, broker=risk.broker, subject=risk.user, intent=intent
    ) as done:
        risk.delete()
        done.detail = "Silence ended."
