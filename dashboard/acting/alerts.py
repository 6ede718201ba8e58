"""What people do with alerts: rules, silences, acknowledging, channels. One audited function an act."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from django.http import Http404

from brokers.alerts import rule_import, rule_storage, silences
from brokers.alerts.channels import services
from brokers.alerts.delivery import Receipt, send_test
from brokers.alerts.document import RuleDocument, document_of, plain, rule_of
from brokers.alerts.models import OPEN, Alert, Channel, Rule, Silence
from brokers.alerts.rules_file import Difference
from brokers.leases import now_ms
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from dashboard.accounts import people
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import Rights, Role
from dashboard.queries.alerts.visible_alerts import sees, vhost_of


def save_rule(actor: Actor, document: RuleDocument, rule: Rule | None = None) -> Rule:
    """Add or change a rule. Raises ActRefusedError, RefusedError."""
    before = plain(document_of(rule)) if rule is not None else {}
    with act(
        actor,
        "rule.change" if rule is not None else "rule.add",
        needs=Role.ADMINISTRATOR,
        subject=document.name,
        intent={"before": before, "after": plain(document)},
    ) as done:
        same = Rule.objects.filter(name=document.name).exclude(pk=rule.pk if rule else 0)
        if same.exists():
            raise ActRefusedError(f"A rule named {document.name!r} already exists.")
        missing = rule_import.missing_channels([document])
        if missing:
            raise ActRefusedError(missing[document.name])
        stored = rule_storage.store(rule_of(document, rule), actor.who)
        done.sentence = "The rule is enabled." if stored.enabled else "The rule is disabled."
    return stored


def apply_rules(actor: Actor, documents: Sequence[RuleDocument], *, prune: bool = False) -> Difference:
    """Apply a file of rules. Raises ActRefusedError, RefusedError."""
    planned = rule_import.compare(documents)
    with act(
        actor,
        "rule.apply",
        needs=Role.ADMINISTRATOR,
        subject=f"{len(documents)} rules",
        intent={**rule_import.summary(planned), "prune": prune},
    ) as done:
        missing = rule_import.missing_channels(documents)
        if missing:
            raise ActRefusedError(" ".join(f"{name}: {sentence}" for name, sentence in missing.items()))
        diff = rule_import.apply(documents, actor.who, prune=prune)
        deleted = f", {len(diff.others)} deleted" if prune and diff.others else ""
        done.sentence = f"{len(diff.added)} added, {len(diff.changed)} changed{deleted}."
    return diff


def switch_rule(actor: Actor, rule: Rule, on: bool) -> None:
    """Switch a rule on or off. Its open alerts end."""
    with act(actor, "rule.on" if on else "rule.off", needs=Role.ADMINISTRATOR, subject=rule.name):
        rule.enabled = on
        rule_storage.store(rule, actor.who)


def delete_rule(actor: Actor, rule: Rule) -> None:
    """Delete a rule with its alerts and their history."""
    intent = {"before": plain(document_of(rule))}
    with act(actor, "rule.delete", needs=Role.ADMINISTRATOR, subject=rule.name, intent=intent):
        rule_storage.remove(rule)


def acknowledge(actor: Actor, alerts: Sequence[Alert], comment: str = "") -> int:
    """Say that somebody looks after some alerts, so that nobody is told of them again; return how many were open.

    One entry in the audit trail for each vhost, since that is where the right is.
    """
    places: dict[tuple[Broker, str], list[Alert]] = {}
    for alert in alerts:
        if not sees(actor.rights, alert):
            raise Http404("This alert does not exist, or you don't have access to it.")
        places.setdefault((alert.broker, vhost_of(alert)), []).append(alert)
    count = 0
    for (broker, vhost), some in places.items():
        subject = some[0].object if len(some) == 1 else f"{len(some)} alerts"
        intent = {"comment": comment, "alerts": [alert.pk for alert in some[:100]]}
        with act(
            actor, "alert.acknowledge", needs=Role.OPERATOR, broker=broker, vhost=vhost, subject=subject, intent=intent
        ):
            for first in range(0, len(some), 500):
                ids = [alert.pk for alert in some[first : first + 500]]
                count += Alert.objects.filter(pk__in=ids, state__in=OPEN).update(
                    acknowledged_ms=now_ms(), acknowledged_by=actor.who[:150], comment=comment[:4000]
                )
    return count


@dataclass(frozen=True, slots=True, kw_only=True)
class SilenceDocument:
    """A silence as the form and the API send it. Without a start it begins at once; without ids it is of everything.

    `object` is a pattern as in grants; empty: all objects. `vhost_exists`: its vhost comes from an alert and is there.
    """

    reason: str
    ends_ms: int
    starts_ms: int | None = None
    rule_id: int | None = None
    broker_id: int | None = None
    vhost: str = ""
    object: str = ""
    vhost_exists: bool = False


def silence(actor: Actor, document: SilenceDocument) -> Silence:
    """Silence alerts until a moment. Raises SilenceError, RefusedError, Http404 for a broker or vhost not seen."""
    broker = broker_or_404(actor.rights, document.broker_id) if document.broker_id is not None else None
    rule = Rule.objects.filter(pk=document.rule_id).first() if document.rule_id is not None else None
    problems = {}
    if document.rule_id is not None and rule is None:
        problems["rule_id"] = "There is no such rule."
    if document.vhost and broker is None:
        problems["vhost"] = "Select a broker to silence a vhost."
    if broker is not None and document.vhost:
        check_vhost(actor.rights, broker, document.vhost)
        unknown = "" if document.vhost_exists else unknown_vhost(actor.rights, broker, document.vhost)
        problems |= {"vhost": unknown} if unknown else {}
    if problems:
        raise silences.SilenceError(problems)
    intent = {
        "reason": document.reason,
        "ends_ms": document.ends_ms,
        "rule": rule.name if rule else "",
        "object": document.object,
    }
    subject = document.object or document.vhost
    with act(
        actor, "alert.silence", needs=Role.OPERATOR, broker=broker, vhost=document.vhost, subject=subject, intent=intent
    ):
        return silences.silence(
            reason=document.reason,
            ends_ms=document.ends_ms,
            by_whom=actor.who,
            starts_ms=document.starts_ms,
            rule=rule,
            broker=silences.literally(broker.name) if broker else "",
            vhost=silences.literally(document.vhost),
            object_=document.object,
        )


def unknown_vhost(rights: Rights, broker: Broker, vhost: str) -> str:
    """Return a sentence where a broker has no such vhost. Only who may silence a vhost learns whether it exists."""
    if not rights.may(Role.OPERATOR, broker.pk, vhost):
        return ""
    matching, vhosts = people.vhosts_matching(broker, silences.literally(vhost))
    # Of a broker that was never polled no vhost is known. One that was made a moment ago is known to the broker alone.
    if matching or not vhosts or _is_new(broker, vhost):
        return ""
    return f"{broker.name} has no vhost “{vhost}”. Enter an exact name, not a pattern."


def _is_new(broker: Broker, vhost: str) -> bool:
    """Ask a broker whether it has a vhost. One that doesn't answer or is paused counts as having none."""
    if broker.paused:
        return False
    try:
        clients = http_clients(broker)
        return any(record.name == vhost for record in Management(clients.endpoint, client=clients.management).vhosts())
    except (BrokerError, SealedError):
        return False


def end_silence(actor: Actor, silence: Silence) -> None:
    """End a silence now; whoever may make one may end it."""
    name = silences.named(silence.broker)
    broker = Broker.objects.filter(name=name).first() if name else None
    vhost = silences.named(silence.vhost) if broker else ""
    subject = silence.object or silence.reason
    with act(actor, "alert.unsilence", needs=Role.OPERATOR, broker=broker, vhost=vhost, subject=subject):
        silences.end(silence)


def save_channel(
    actor: Actor,
    name: str,
    kind: str,
    settings: Mapping[str, object] | None,
    columns: Mapping[str, object] | None = None,
    channel: Channel | None = None,
) -> Channel:
    """Add or change a channel. Its settings are not in the audit trail, since they hold secrets. Raises FormError."""
    action = "channel.change" if channel is not None else "channel.add"
    with act(actor, action, needs=Role.ADMINISTRATOR, subject=name, intent={"kind": kind, **(columns or {})}):
        if channel is not None:
            return services.change(channel, settings, by_whom=actor.who, name=name, **(columns or {}))
        return services.create(name, kind, settings or {}, by_whom=actor.who, **(columns or {}))


def delete_channel(actor: Actor, channel: Channel) -> None:
    """Delete a channel with what it still had to deliver. Rules that name it must not be left without one."""
    with act(actor, "channel.delete", needs=Role.ADMINISTRATOR, subject=channel.name):
        users = [rule.name for rule in Rule.objects.order_by("name") if channel.name in rule.notify]
        if users:
            more = " …" if len(users) > 5 else ""
            raise ActRefusedError(f"Remove the channel from these rules first: {', '.join(users[:5])}{more}.")
        services.remove(channel)


def test_channel(actor: Actor, channel: Channel) -> Receipt:
    """Send a test now; return what came back, or why it failed."""
    with act(actor, "channel.test", needs=Role.ADMINISTRATOR, subject=channel.name) as done:
        receipt = send_test(channel)
        done.sentence = receipt.sentence
    return receipt
