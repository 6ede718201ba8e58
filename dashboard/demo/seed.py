"""Creates the demo's sample data: Warren users, teams, alert rules, a message schema and a masking rule."""

import hashlib
from typing import Final

from django.db import transaction

from brokers.access.usage.models import UsageState
from brokers.access.usage.settings import enable_listener
from brokers.alerts.files import rule_import
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.document import RuleDocument
from brokers.core import clock
from brokers.messages.content.models import BodyFormat, BodySchema, DecodingRule, MaskingRule
from brokers.messages.followed.models import AutoScanRule
from brokers.registry.models import Broker
from brokers.teams.models import QueueProfile, Team
from dashboard.accounts.first_admin import USERNAME
from dashboard.accounts.models import Grant, Role, User
from dashboard.demo import captures, refunds
from dashboard.demo.history import seed_history
from dashboard.demo.topology import EVENT_QUEUE, SHOP

BROKER_NAME: Final = "demo-shop"
ESCALATION_CHANNEL: Final = "engineering-leads"
FALLBACK_CHANNEL: Final = "operations"
# Each team's channel, its members, and its queues as (vhost, name) patterns. Nobody owns orders.export or orders.audit.
TEAMS: Final = {
    "Payments": ("payments-oncall", (USERNAME, "leo", "maya"), [(SHOP, "payments.*")]),
    "Fulfillment": (
        "fulfillment-oncall",
        ("ana",),
        [(SHOP, f"orders.{name}") for name in ("fulfilment", "i*", "notify", "dlq")],
    ),
    "Platform": ("platform-oncall", ("sam",), [("tenant-*", "*")]),
}
_RUNBOOKS: Final = "https://runbooks.example.com"
_BY: Final = "Demo"
_LAG_RULE: Final = {
    "name": "High payment lag",
    "note": "Orders don’t ship until their payment is captured.",
    "measure": "time_lag",
    "vhost": SHOP,
    "object": captures.QUEUE,
    "above": 45,
    "for": "15s",
    "clear": 15,
    "severity": "critical",
    "notify_owners": True,
    "mute_recurring": False,
}


@transaction.atomic
def seed_demo(broker: Broker) -> None:
    """Call this only when the demo first starts, because it could overwrite a visitor's changes."""
    for name, (channel, usernames, patterns) in TEAMS.items():
        team, _ = Team.objects.get_or_create(
            name=name,
            defaults={
                "runbook": f"{_RUNBOOKS}/{name.lower()}",
                "queues": [{"broker": broker.name, "vhost": vhost, "name": queue} for vhost, queue in patterns],
                "notify": [channel],
                "escalate_to": [ESCALATION_CHANNEL],
                "escalate_after_ms": 300_000,
                "changed_by": _BY,
            },
        )
        team.members.add(*(_get_or_create_member(username, broker, patterns[0][0]) for username in usernames))
    profile = {"description": "Captures card payments after checkout.", "runbook": f"{_RUNBOOKS}/payments/capture"}
    QueueProfile.objects.get_or_create(broker=broker, vhost=SHOP, name=captures.QUEUE, defaults=profile)
    usual = [template.document for template in TEMPLATES if template.document.usual]
    rule_import.import_rules([RuleDocument.model_validate(_LAG_RULE), *usual], _BY)
    _add_decoding_and_masking_rules()
    AutoScanRule.objects.get_or_create(broker=broker, vhost="*", stored_selection={})
    UsageState.objects.update_or_create(broker=broker, defaults={"queue": EVENT_QUEUE})
    enable_listener(broker)
    seed_history(broker, clock.now_ms())


def _get_or_create_member(username: str, broker: Broker, vhosts: str) -> User:
    """Get or create a demo user. The user is created without a password, so nobody can sign in with the account."""
    user = User.objects.filter(username=username).first()
    if user is None:
        user = User.objects.create_user(username)
        Grant.objects.create(user=user, role=Role.OPERATOR, broker=broker, vhost_pattern=vhosts)
    return user


def _add_decoding_and_masking_rules() -> None:
    content = refunds.build_protobuf_descriptor_set().SerializeToString()
    fields = {"content": content, "digest": hashlib.sha256(content).hexdigest(), "types": [refunds.TYPE]}
    schema, _ = BodySchema.objects.get_or_create(
        name="refund.proto", defaults={"format": BodyFormat.PROTOBUF, **fields}
    )
    DecodingRule.objects.get_or_create(
        match=DecodingRule.Match.MESSAGE_TYPE,
        pattern=refunds.TYPE,
        defaults={"format": BodyFormat.PROTOBUF, "schema": schema, "type_name": refunds.TYPE},
    )
    MaskingRule.objects.get_or_create(kind=MaskingRule.Kind.DETECTOR, pattern="email")
