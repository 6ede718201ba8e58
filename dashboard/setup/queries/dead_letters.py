"""Whether Warren scans or collects each broker's dead-letter queues."""

from django.urls import reverse

from brokers.core.text.wording import format_quantity
from brokers.messages.followed.collected import get_collected_queues
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.selection import is_dead_letter_detail
from dashboard.messages.queries.auto_scans import FOLLOW_TERMS
from dashboard.messages.queries.limit_commands import build_limit_commands
from dashboard.setup.queries.check import Button, Check


def check_dead_letter_queues() -> list[Check]:
    brokers = Broker.objects.filter(paused=False).prefetch_related("auto_scan_rules")
    return [_check_broker(broker) for broker in brokers] or [Check("Add a broker first.")]


def _check_broker(broker: Broker) -> Check:
    snapshot = get_latest_snapshot(broker.pk)
    if snapshot is None:
        status = Button("Open Status", reverse("pages:brokers", fragment="status"))
        return Check("Waiting for the first poll.", subject=broker.name, buttons=(status,))
    queues = {(one.vhost, one.name) for one in snapshot.table(Kind.QUEUE).objects if is_dead_letter_detail(one.detail)}
    rules = broker.auto_scan_rules.all()
    url = reverse("pages:auto_scans_add", query={"next": reverse("pages:setup")})
    follow = Button("Follow queues", url, "post", (("broker", str(broker.pk)),))
    if not queues and rules:
        return Check("None found.", is_done=True, subject=broker.name)
    total = format_quantity(len(queues), "queue")
    followed = {queue for queue in queues if any(rule.matches(*queue) for rule in rules)}
    if not followed:
        text = f"{total} found. Follow dead-letter queues? {FOLLOW_TERMS}"
        return Check(text, is_done=not queues, subject=broker.name, buttons=(follow,))
    review = Button("Review", reverse("pages:message_settings", fragment="scans"))
    if blocked := followed & _list_blocked_queues(broker):
        confirm = [Button("Confirm…", f"{url}&broker={broker.pk}&include=*", "dialog")] if followed == queues else []
        text = f"Warren can’t follow {len(blocked):,} of {total} yet."
        if commands := build_limit_commands(broker) or "":
            text += " If Warren may not set operator policies, remove the delivery limits with this command."
        return Check(text, subject=broker.name, code=commands, buttons=(*confirm, review))
    # Leaving out some queues is the administrator's choice.
    return Check(f"Following {len(followed):,} of {total}.", is_done=True, subject=broker.name, buttons=(review,))


def _list_blocked_queues(broker: Broker) -> set[tuple[str, str]]:
    scanned = broker.auto_scan_queues.values_list("vhost", "queue", "reason")
    collected = get_collected_queues().filter(broker=broker).values_list("vhost", "queue", "reason")
    reasons = {(vhost, queue): reason for vhost, queue, reason in (*scanned, *collected)}
    return {queue for queue, reason in reasons.items() if reason}
