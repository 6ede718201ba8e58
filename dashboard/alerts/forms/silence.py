"""The form for silencing alerts by pattern, such as during a maintenance window."""

from django.http import QueryDict

from brokers.alerts.models import Rule
from brokers.findings.silences.periods import SilenceError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.actions import alerts as acting
from dashboard.alerts.forms.silence_period import SilencePeriodForm
from dashboard.common.queues.selection_form import SelectionForm
from dashboard.core.forms import fields
from dashboard.core.ids import parse_id

_NO_ROLE = "Enter a vhost in which you have the operator role."


def explain_refused_scope(rights: Rights, broker_id: int | None, vhost: str) -> str:
    """Return why the user can't create a silence for a broker and vhost, or "". None and "" mean all."""
    if vhost and broker_id is None:
        return acting.VHOST_NEEDS_BROKER
    return "" if rights.has_role(Role.OPERATOR, broker_id, vhost or None) else _NO_ROLE


class SilenceForm(SilencePeriodForm, SelectionForm):
    """The form for silencing alerts by vhost and object name. If either is blank, it matches everything."""

    document: acting.SilenceDocument

    vhost = fields.Text("Vhost", "Leave blank for all vhosts.", strip=False, mono=True, attrs={"maxlength": 255})
    starts = fields.DateTime("Start", "Leave blank to start now.")

    def __init__(self, rights: Rights, data: QueryDict | None = None) -> None:
        super().__init__(data)
        self.rights = rights
        self.fields["include"].label = "Queues, exchanges or nodes"
        self.fields["exclude"].help_text = "With exclusions but no names, the silence covers only queues."
        self.fields["work_queues_only"].help_text = "The silence then covers only queues, not nodes or brokers."
        operated = {scope.broker_id for scope in rights.scopes if scope.role >= Role.OPERATOR}
        if not any(rights.has_role(Role.OPERATOR, broker_id) for broker_id in operated):
            self.fields["vhost"].help_text = "A vhost in which you have the operator role."
        self.brokers = [("", "All brokers")] if rights.has_role(Role.OPERATOR) else []
        self.brokers += [
            (str(one.pk), one.name) for one in Broker.objects.order_by("name") if operated & {None, one.pk}
        ]
        sees_all_rules = rights.has_role(Role.VIEWER)
        self.rules = list(Rule.objects.order_by("name").values_list("pk", "name")) if sees_all_rules else []
        self.fields["broker"] = fields.OpenChoice("Broker", choices=self.brokers)
        self.fields["rule"] = fields.OpenChoice("Rule", choices=[("", "All rules"), *self.rules])

    def clean(self) -> None:
        super().clean()
        data = self.cleaned_data
        broker_id = parse_id(data["broker"]) if data["broker"] else None
        if broker_id is not None and not data["vhost"] and not self.rights.has_role(Role.OPERATOR, broker_id):
            self.add_error("vhost", _NO_ROLE)
        if not self.errors:
            is_custom = self.weekly is None and not data["minutes"].isdigit()
            self.document = acting.SilenceDocument(
                reason=data["reason"],
                ends_ms=self.ends_ms,
                weekly=self.weekly,
                starts_ms=data["starts"] if is_custom else None,
                rule_id=parse_id(data["rule"]) if data["rule"] else None,
                broker_id=broker_id,
                vhost=data["vhost"],
                selection=self.selection,
            )

    def save(self, actor: Actor) -> bool:
        """Create the silence, and return whether that succeeded. On failure, the errors are added to the form."""
        try:
            acting.create_silence(actor, self.document)
        except SilenceError as error:
            self.add_errors({name.removesuffix("_id"): message for name, message in error.problems.items()})
        return not self.errors
