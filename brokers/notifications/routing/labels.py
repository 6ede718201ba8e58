"""The labels by which a receiver routes an alert: the owning team and the rule's labels.

Alertmanager identifies an alert by its labels, so a recipient keeps those of its first notification until it resolves.
That includes the names of the rule and the broker, which can be renamed.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from brokers.alerts.models import Recipient
from brokers.notifications.message import AlertedObject, Message
from brokers.notifications.routing.recipients import Entry
from brokers.teams.models import Team

# A rule's label can't start with two underscores.
_RULE, _BROKER = "__rule__", "__broker__"


def choose_labels(entry: Entry, message: Message, team: Team | None, siblings: Iterable[Recipient]) -> dict[str, str]:
    """Return the labels for an entry's first notification. `siblings` are the open rows of the same evidence."""
    row, rule = entry.row, entry.evidence.rule
    for other in siblings:
        # An escalation to the same channel is the same alert there.
        if other.sent_ms is not None and (other.channel_id, other.level) == (row.channel_id, row.level):
            return dict(other.labels)
    names = {_RULE: message.rule, _BROKER: message.broker}
    # A rule's own `team` label wins, because existing routes match it.
    return names | ({"team": team.name} if team else {}) | (rule.labels if rule else {})


def add_labels(message: Message, rows: Sequence[Recipient]) -> Message:
    """Give each object the labels of its row, and the message those that all rows share."""
    by_id = {row.alert_id or -row.pk: row.labels for row in rows}
    shared = {
        name: value
        for name, value in _omit_names(rows[0].labels).items()
        if all(row.labels.get(name) == value for row in rows)
    }
    objects = tuple(_label_object(one, by_id[one.alert], message) for one in message.objects)
    return replace(message, labels=shared, objects=objects)


def _label_object(subject: AlertedObject, labels: dict[str, str], message: Message) -> AlertedObject:
    rule, broker = labels.get(_RULE, ""), labels.get(_BROKER, "")
    return replace(
        subject,
        labels=_omit_names(labels),
        first_rule="" if rule == message.rule else rule,
        first_broker="" if broker == message.broker else broker,
    )


def _omit_names(labels: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in labels.items() if name not in {_RULE, _BROKER}}
