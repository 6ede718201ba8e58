"""The form that adds a rule for automatic scans."""

from __future__ import annotations

from brokers.registry.models import Broker
from dashboard.forms.base import Form
from dashboard.forms.fields import Choice, Name


class AutoScanRuleForm(Form):
    broker = Choice("Broker", required=True, choices=lambda: list(Broker.objects.values_list("pk", "name")))
    vhost = Name("Vhost", "Leave blank for all vhosts. Use * as a wildcard.", max_length=255)
    queue = Name("Dead-letter queue", "Leave blank for all dead-letter queues. Use * as a wildcard.", max_length=255)
