"""The tools. Each answers a whole question in some lines with links, and none changes anything.

What comes from brokers and messages is other people's text: it stands between marks that say so.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable
from typing import Final

from django.urls import reverse
from django.utils import timezone

from brokers.leases import now_ms
from brokers.messages.scan import WantedLetters
from dashboard.accounts import trail
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.guards import RefusedError
from dashboard.acting import messages
from dashboard.assistants.caller import CALLER, NoAnswerError, as_data, queue_path
from dashboard.queries.access.all_brokers import OBJECT_OPERATIONS, everywhere
from dashboard.queries.find.page import find
from dashboard.queries.fleet.page import fleet
from dashboard.queries.queue_page import read_consumers_and_bindings as queue_asked
from dashboard.queries.queue_page.consumer_rows import at_fault
from dashboard.queries.queue_page.page import queue_page
from dashboard.queries.queue_page.visible_queue import find_queue
from dashboard.queries.queues.addresses import queue_url

_MOST: Final = 30
_READ_AT_MOST: Final = 2_000
_CAUSES: Final = 12
_LONGEST_BODY: Final = 300


def attention() -> str:
    """What needs attention now, over all RabbitMQ brokers, the worst first. Begin here when something is wrong."""
    asker = CALLER.get()
    page = fleet(asker.rights, timezone.get_current_timezone(), now_ms())
    lines = [page.cells["page.headline"].text, page.cells["page.answered"].text]
    for need in page.needs:
        since = f" Since {need.since_text}." if need.since_text else ""
        sentence = f"{need.severity}: {need.subject} {need.sentence.rstrip('.')}. {need.why}".strip()
        lines.append(f"- {sentence}{since} {asker.link(need.url)}")
    if page.more_needs:
        lines.append(f"{page.more_needs} more on {asker.link('/')}")
    return as_data(lines)


def find_by_name(text: str) -> str:
    """Find queues, exchanges, vhosts, nodes and brokers by a part of their names."""
    asker = CALLER.get()
    results = find(asker.rights, text, now_ms())
    lines = []
    for group in results.groups:
        lines.append(f"{group.title}: {group.total}")
        lines += [f"- {hit.name} ({', '.join(hit.where)}) {asker.link(hit.url)}" for hit in group.hits]
    return as_data(lines) if lines else "Nothing has such a name."


def queue(broker: str, vhost: str, name: str) -> str:
    """Why a queue waits: its state with the evidence, its figures, and the consumers that hold it up."""
    asker = CALLER.get()
    row, now = asker.broker(broker), now_ms()
    target = find_queue(asker.rights, row.pk, vhost, name, now)
    if target is None:
        raise NoAnswerError(f"There is no queue {name} in {vhost} on {row.name}. Find it by a part of its name.")
    page = queue_page(target, timezone.get_current_timezone(), now)
    body = asker.get(queue_path(row, vhost, name))
    figures = ", ".join(f"{key} {value:g}" for key, value in body["figures"].items() if isinstance(value, int | float))
    lines = [f"{page.standing.word}. {page.standing.sentence} {page.standing.evidence}", f"Figures: {figures}."]
    details = queue_asked.for_person(queue_asked.ask(target), target)
    consumers = details.consumers
    if consumers is not None:
        lines.append(f"It has {len(consumers)} consumer{'' if len(consumers) == 1 else 's'}.")
    lines += [f"- At fault: {consumer.name} {consumer.says}" for consumer in at_fault(consumers)]
    if body["dead_letters_of"]:
        lines.append(f"It holds the dead letters of {', '.join(body['dead_letters_of'])}.")
    return as_data([*lines, asker.link(queue_url(row.pk, vhost, name))])


def dead_letters(broker: str) -> str:
    """A broker's dead-letter queues that hold letters, with their sources, and queues whose dead letters get lost."""
    asker = CALLER.get()
    row = asker.broker(broker)
    body = asker.get(f"/brokers/{row.pk}/dead-letters", show="letters", sort="letters", order="desc", page_size=_MOST)
    lines = [f"Dead-letter queues with letters: {body['total']}."]
    for dlq in body["items"]:
        total = dlq["figures"]["total"]
        letters = "an unknown number of letters" if total is None else f"{total:,.0f} letter{'' if total == 1 else 's'}"
        lines.append(f"- {dlq['name']} in {dlq['vhost']}: {letters} of {', '.join(dlq['sources']) or 'unknown'}")
    lines += [f"- Lost: {dlq['name']} in {dlq['vhost']}. {dlq['fault']['sentence']}" for dlq in body["lost"][:_MOST]]
    return as_data([*lines, asker.link(reverse("pages:broker_dead_letters", args=[row.pk]))])


def failed_messages(broker: str, vhost: str, queue: str, count: int = 500) -> str:
    """What failed in a dead-letter queue: its first messages by cause, each with an example. They stay in the queue."""
    asker = CALLER.get()
    row = asker.broker_with(broker, vhost)
    limit = max(1, min(count, _READ_AT_MOST))
    try:
        scan = messages.scan(asker.actor, row, vhost, queue, limit, WantedLetters(keep=limit))
    except (ActRefusedError, RefusedError) as error:
        raise NoAnswerError(str(error)) from error
    examples = {message.position: message.letter.body for message in scan.letters}
    lines = [f"Messages read: {scan.looked.count}. {scan.looked.fewer}"]
    for group in scan.groups[:_CAUSES]:
        body = examples.get(group.sample, b"")[:_LONGEST_BODY].decode(errors="replace")
        lines.append(f"- {group.count} × {group.title}. {group.detail} Group {group.key}. An example: {body}")
    return as_data([*lines, asker.link(queue_url(row.pk, vhost, queue))])


def who_may(operation: str, name: str, user: str = "") -> str:
    """Who may do something to a queue or exchange, on every broker, and why.

    `operation` is one of queue.purge, basic.consume, queue.delete, basic.publish, exchange.delete.
    """
    if operation not in OBJECT_OPERATIONS:
        raise NoAnswerError(f"`operation` is one of {', '.join(OBJECT_OPERATIONS)}.")
    asker, question = CALLER.get(), {"operation": operation, "name": name, "user": user}
    answer = everywhere(asker.rights, question)
    if answer.problem:
        raise NoAnswerError(answer.problem)
    lines = [f"Found in {answer.objects} vhost{'' if answer.objects == 1 else 's'}."]
    lines += [
        f"- {line.user.name}, {line.vhost} on {line.broker.name}: {line.verdict}" for line in answer.lines[:_MOST]
    ]
    lines += [f"- Unknown on {row.name}: {why}" for row, why in answer.unread]
    lines += [f"- Perhaps you mean {similar.name}." for similar in answer.similar]
    return as_data([*lines, asker.link(reverse("pages:access_everywhere"))])


def changes(hours: int = 24) -> str:
    """What people changed through Warren in the last hours, newest first, with what became of it."""
    asker = CALLER.get()
    since = timezone.now() - dt.timedelta(hours=max(1, min(hours, 24 * 31)))
    rows = trail.visible(asker.rights).filter(at__gte=since).order_by("-pk")
    lines = [f"Changes: {rows.count()}."]
    for entry in rows[:_MOST]:
        where = " ".join(filter(None, (entry.broker_name, entry.vhost, entry.subject)))
        _, sentence = trail.visible_details(asker.rights, entry)
        lines.append(f"- {entry.at:%Y-%m-%d %H:%M} UTC {entry.who}: {entry.action} {where}. {sentence}")
    return as_data([*lines, asker.link(reverse("pages:audit"))])


def alerts() -> str:
    """The alerts that fire now."""
    asker = CALLER.get()
    body = asker.get("/alerts", state="firing", page_size=_MOST)
    lines = [f"Alerts that fire: {body['total']}."]
    lines += [
        f"- {alert['severity']}: {alert['rule']}. {alert['says']} Since {alert['fired_at']}." for alert in body["items"]
    ]
    return as_data([*lines, asker.link(reverse("pages:alerts"))])


def route(broker: str, vhost: str, exchange: str, key: str = "") -> str:
    """Where a message would go that is published to an exchange with a routing key. Nothing is published."""
    asker = CALLER.get()
    row = asker.broker(broker)
    body = asker.get(f"/brokers/{row.pk}/route", vhost=vhost, exchange=exchange, key=key)
    if body["queues"]:
        return as_data([f"It goes to {', '.join(body['queues'])}."])
    near = [f"- {binding['exchange']} → {binding['destination']}: {binding['why']}" for binding in body["nearest"]]
    return as_data(["No queue gets it. The nearest bindings:" if near else "No queue gets it.", *near])


def replays() -> str:
    """The newest replays of dead letters, with what became of their letters."""
    asker = CALLER.get()
    body = asker.get("/replays", page_size=10)
    lines = [
        f"- {replay['id']}, {replay['queue']} in {replay['vhost']}: {replay['state']}. {replay['sentence']} "
        f"{asker.link(reverse('pages:replay', args=[replay['id']]))}"
        for replay in body["items"]
    ]
    return as_data(lines) if lines else "There was no replay."


TOOLS: Final[tuple[Callable[..., str], ...]] = (
    *(attention, find_by_name, queue, dead_letters, failed_messages, who_may, changes, alerts, route, replays),
)
