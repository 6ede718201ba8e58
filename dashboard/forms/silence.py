"""A new silence: a maintenance window, or the silence of a firing alert."""

from __future__ import annotations

from django.http import QueryDict

from brokers import leases
from brokers.alerts.models import Rule
from brokers.alerts.silences import SilenceError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.rights import Rights, Role
from dashboard.acting import alerts as acting
from dashboard.forms import fields
from dashboard.forms.base import Form
from dashboard.ids import id_of, number_of
from dashboard.queries.alerts.visible_alerts import reads_rules

_HOUR_MS = 3_600_000


class SilenceForm(Form):
    """An alert's card sends `hours` instead of `ends`, and `what`: a query string with the values of other fields."""

    document: acting.SilenceDocument

    vhost = fields.Text("Vhost", "Leave blank for all vhosts.", strip=False, mono=True, attrs={"maxlength": 255})
    object = fields.Text(
        "Queue, exchange or node",
        "A name or pattern, such as payments.*. Leave blank for all.",
        mono=True,
        attrs={"maxlength": 255},
    )
    starts = fields.Moment("Start", "Leave blank to start now.")
    ends = fields.Moment("End", latest=True, attrs={"required": True})
    hours = fields.Text()
    reason = fields.Text("Reason", attrs={"maxlength": 2000})

    def __init__(self, rights: Rights, data: QueryDict | None = None) -> None:
        super().__init__(None if data is None else data.dict() | QueryDict(data.get("what")).dict())
        self.rights = rights
        operated = {scope.broker_id for scope in rights.scopes if scope.role >= Role.OPERATOR}
        self.brokers = [("", "All brokers")] if rights.may(Role.OPERATOR) else []
        self.brokers += [
            (str(one.pk), one.name) for one in Broker.objects.order_by("name") if operated & {None, one.pk}
        ]
        self.rules = list(Rule.objects.order_by("name").values_list("pk", "name")) if reads_rules(rights) else []
        self.fields["broker"] = fields.OpenChoice("Broker", choices=self.brokers)
        self.fields["rule"] = fields.OpenChoice("Rule", choices=[("", "All rules"), *self.rules])

    def clean(self) -> None:
        """Build the document."""
        data = self.cleaned_data
        starts_ms, ends_ms, hours = data.get("starts"), data.get("ends"), number_of(data["hours"])
        if ends_ms is None and hours is not None:
            ends_ms = (starts_ms or leases.now_ms()) + hours * _HOUR_MS
        broker_id = id_of(data["broker"]) if data["broker"] else None
        if broker_id is not None and not data["vhost"] and not self.rights.may(Role.OPERATOR, broker_id):
            self.add_error("vhost", "Enter a vhost in which you have the operator role.")
        if ends_ms is None:
            self.add_problems({"ends": "Enter a date and time."})
        elif not self.errors:
            self.document = acting.SilenceDocument(
                reason=data["reason"],
                ends_ms=ends_ms,
                starts_ms=starts_ms,
                rule_id=id_of(data["rule"]) if data["rule"] else None,
                broker_id=broker_id,
                vhost=data["vhost"],
                object=data["object"],
                vhost_exists="what" in self.data,
            )

    def save(self, actor: Actor) -> bool:
        """Create the silence of a valid form. If it is refused, add the errors and return False."""
        try:
            acting.silence(actor, self.document)
        except SilenceError as error:
            self.add_problems({name.removesuffix("_id"): message for name, message in error.problems.items()})
        return not self.errors
