"""The fields of a silence: from an alert (`what` says which) or from the form for maintenance windows."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from django.http import QueryDict

from brokers.alerts.models import Rule
from brokers.alerts.silences import SilenceError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.rights import Rights, Role
from dashboard.acting import alerts as acting
from dashboard.acting.alerts import SilenceDocument
from dashboard.charts.address import moment_ms
from dashboard.ids import number_of
from dashboard.queries.alerts.visible_alerts import reads_rules

_HOUR_MS = 3_600_000
# Fields of the document that are called otherwise in the form.
_FIELDS = {"rule_id": "rule"}
DURATIONS = (("1", "1 hour"), ("4", "4 hours"), ("24", "1 day"), ("168", "7 days"))


@dataclass(frozen=True, slots=True)
class SilenceForm:
    """The form as it is drawn: what can be chosen, what was entered, and what is wrong with it."""

    brokers: Sequence[Broker]
    everywhere: bool
    rules: Sequence[Rule]
    entered: Mapping[str, str] = field(default_factory=dict)
    errors: Mapping[str, str] = field(default_factory=dict)


def blank(rights: Rights, entered: QueryDict | None = None, errors: Mapping[str, str] | None = None) -> SilenceForm:
    """Return the form for a person: with the brokers on which they may silence anything."""
    brokers = [
        broker
        for broker in Broker.objects.order_by("name")
        if any(scope.role >= Role.OPERATOR and scope.broker_id in {None, broker.pk} for scope in rights.scopes)
    ]
    rules = list(Rule.objects.order_by("name")) if reads_rules(rights) else []
    values = {name: entered.get(name, "") for name in entered} if entered is not None else {}
    return SilenceForm(brokers, rights.may(Role.OPERATOR), rules, values, errors or {})


def read(
    post: QueryDict, rights: Rights, zone: dt.tzinfo, now_ms: int
) -> tuple[SilenceDocument | None, dict[str, str]]:
    """Return what was entered, None with a sentence for each field that can't be read."""
    fields = {name: post.get(name, "").replace("\x00", "") for name in post}
    if "what" in fields:
        fields |= QueryDict(fields["what"]).dict()
    starts, problems = _moment(fields.get("starts", ""), zone), {}
    if fields.get("ends"):
        ends = _moment(fields["ends"], zone, latest=True)
    else:
        hours = number_of(fields.get("hours"))
        ends = (starts or now_ms) + hours * _HOUR_MS if hours is not None else None
    if starts is None and fields.get("starts"):
        problems["starts"] = "Enter a day and a time."
    if ends is None:
        problems["ends"] = "Enter a day and a time."
    broker_id = number_of(fields["broker"]) or 0 if fields.get("broker") else None
    if broker_id is not None and not fields.get("vhost") and not rights.may(Role.OPERATOR, broker_id):
        problems["vhost"] = "Enter one of the vhosts that you operate."
    if ends is None or problems:
        return None, problems
    return SilenceDocument(
        reason=fields.get("reason", ""),
        ends_ms=ends,
        starts_ms=starts,
        rule_id=number_of(fields["rule"]) or 0 if fields.get("rule") else None,
        broker_id=broker_id,
        vhost=fields.get("vhost", ""),
        object=fields.get("object", "").strip(),
        vhost_exists="what" in fields,
    ), {}


def save(actor: Actor, document: SilenceDocument) -> dict[str, str]:
    """Make the silence; return a sentence for each field that can't be used."""
    try:
        acting.silence(actor, document)
    except SilenceError as error:
        return {_FIELDS.get(name, name): sentence for name, sentence in error.problems.items()}
    return {}


def _moment(text: str, zone: dt.tzinfo, *, latest: bool = False) -> int | None:
    return number_of(moment_ms(text, zone, latest=latest)) if text else None
