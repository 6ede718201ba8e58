"""The page of permissions: the answer to what somebody asked, and the matrix of users and vhosts."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from django.urls import reverse

from brokers.access.models import AccessChange
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.registry.models import Broker
from dashboard.queries.access.findings import open_findings
from dashboard.queries.access.matrix import Matrix, matrix
from dashboard.queries.access.question_box import QuestionAnswer, answer
from dashboard.queries.access.visible_permissions import VisibleAccess


@dataclass(frozen=True, slots=True)
class AccessPage:
    """What the page shows.

    `answer` is None where nothing is asked, and the `count` of open findings until they are worked out. `outside`
    counts recent changes that nobody made through Warren; None for a person who does not see the whole broker.
    """

    answer: QuestionAnswer | None
    matrix: Matrix
    count: int | None
    outside: int | None


def access_page(
    visible: VisibleAccess, params: Mapping[str, str], findings: Sequence[AccessFinding] | None, now: dt.datetime
) -> AccessPage:
    """Return the page as its address asks for it. `findings` are None while they are worked out."""
    if findings is not None:
        findings, _ = open_findings(visible.broker, findings, now)
    user_url = reverse("pages:access_user", args=[visible.broker.pk])
    return AccessPage(
        answer=answer(visible, params),
        matrix=matrix(visible.index, params, user_url, findings or ()),
        count=None if findings is None else len(findings),
        outside=outside_lately(visible.broker, now) if visible.index.has_all_vhosts else None,
    )


def outside_lately(broker: Broker, now: dt.datetime) -> int:
    """Count the changes of the last seven days that nobody made through Warren, up to a thousand."""
    since = int((now - dt.timedelta(days=7)).timestamp() * 1000)
    return AccessChange.objects.filter(broker=broker, by_whom="", at_ms__gte=since)[:1_000].count()
