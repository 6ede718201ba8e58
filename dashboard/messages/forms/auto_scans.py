"""The form that adds a rule for automatic scans."""

from __future__ import annotations

from brokers.auto_scans.safety import DELIVERY_COUNT_RISK
from brokers.registry.models import Broker
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox, Choice, Name


class AutoScanRuleForm(Form):
    broker = Choice("Broker", required=True, choices=lambda: list(Broker.objects.values_list("pk", "name")))
    vhost = Name("Vhost", "Leave blank for all vhosts. Use * as a wildcard.", max_length=255)
    queue = Name("Dead-letter queue", "Leave blank for all dead-letter queues. Use * as a wildcard.", max_length=255)
    raise_delivery_counts = Checkbox(
        "Allow raising delivery counts", f"{DELIVERY_COUNT_RISK} Without this option, Warren skips these queues."
    )
