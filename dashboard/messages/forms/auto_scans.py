"""The form that adds or changes a rule for following dead-letter queues."""

from typing import Annotated, Any

import msgspec
from django import forms

from brokers.messages.follow.safety import DELIVERY_COUNT_RISK
from brokers.messages.followed.models import FollowMode
from brokers.registry.models import Broker
from dashboard.common.queues.selection_form import PatternList, SelectionForm
from dashboard.core.forms.fields import Checkbox, Choice, Name
from dashboard.messages.queries.auto_scan_preview import MAX_QUEUES, QueueKey

_Name = Annotated[str, msgspec.Meta(max_length=255, pattern=r"^[^\x00]+$")]
_Queues = Annotated[list[tuple[_Name, _Name]], msgspec.Meta(max_length=MAX_QUEUES)]


class _ShownQueues(forms.Field):
    """The queues that the dialog listed for one mode, as JSON."""

    def to_python(self, value: Any) -> list[QueueKey]:
        try:
            return list(msgspec.json.decode(value or "[]", type=_Queues))
        except msgspec.DecodeError:
            raise forms.ValidationError("The list of queues is invalid.") from None


class AutoScanRuleForm(SelectionForm):
    broker = Choice("Broker", required=True, choices=lambda: list(Broker.objects.values_list("pk", "name")))
    vhost = Name("Vhost", "Leave blank for all vhosts. Use * as a wildcard.", max_length=255)
    include = PatternList("Dead-letter queues", example="All, or orders.*, billing.dlq", mono=True, longest=255)
    work_queues_only = None  # type: ignore[assignment]
    mode = Choice(choices=FollowMode.choices)
    scan_queues = _ShownQueues(required=False)
    collect_queues = _ShownQueues(required=False)
    accepted_queues = _ShownQueues(required=False)
    scan_policy = Checkbox()
    collect_policy = Checkbox()
    put_back = Checkbox()
    raise_delivery_counts = Checkbox(
        "Allow raising delivery counts", f"{DELIVERY_COUNT_RISK} Without this option, Warren skips these queues."
    )
