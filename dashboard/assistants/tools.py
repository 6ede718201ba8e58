"""The tools. Each answers a whole question in some lines with links, and only a peek leaves traces on a broker.

What comes from brokers and messages is other people's text: it stands between marks that say so.
"""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Callable
from html import unescape
from typing import Any, Final

from django.urls import reverse
from django.utils import timezone
from django.utils.html import strip_tags

from brokers.lag.state import ConsumerState
from brokers.lag.time_lag import LagSource
from brokers.lag.uncounted import Uncounted
from brokers.leases import now_ms
from brokers.measures.registry import measure
from brokers.messages import inbox
from brokers.messages.look_plan import Method, WayToLook
from brokers.messages.scan import WantedLetters
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts import trail
from dashboard.accounts.audit import ActOutcome, ActRefusedError
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Rights, Role
from dashboard.acting import messages
from dashboard.assistants.caller import CALLER, NoAnswerError, as_data, queue_path
from dashboard.queries.access.all_brokers import OBJECT_OPERATIONS, brokers_seen, everywhere
from dashboard.queries.find.objects import find
from dashboard.queries.problems.open_problems import scope_problems
from dashboard.queries.problems.page import PER_PAGE
from dashboard.queries.problems.rows import with_starts
from dashboard.queries.problems.summary import headline, reachability
from dashboard.queries.queue_page import read_consumers_and_bindings as queue_asked
from dashboard.queries.queue_page.consumer_rows import at_fault
from dashboard.queries.queue_page.page import queue_page
from dashboard.queries.queue_page.visible_queue import find_queue
from dashboard.queries.queues.addresses import queue_url

_MOST: Final = 30
_READ_AT_MOST: Final = 2_000
_CAUSES: Final = 12
_LONGEST_BODY: Final = 300
_CODES: Final = {
    "consumer_state": {state.value: state.name.lower().replace("_", " ") for state in ConsumerState},
    "lag_source": {
        LagSource.COUNTERS.value: "computed from counters",
        LagSource.HEAD_TIMESTAMP.value: "the timestamp of the oldest message",
        LagSource.STREAM_OFFSETS.value: "computed from stream offsets",
        LagSource.AT_LEAST.value: "time_lag is a lower bound",
        LagSource.ABOUT.value: "time_lag is an estimate",
    },
    "uncounted": {
        0: "RabbitMQ counts all traffic",
        Uncounted.ENTERING.value: "RabbitMQ does not count some publishes",
        Uncounted.LEAVING.value: "RabbitMQ does not count some deliveries",
        (Uncounted.ENTERING | Uncounted.LEAVING).value: "RabbitMQ does not count some publishes and deliveries",
    },
}


def attention() -> str:
    """List the open problems on all RabbitMQ brokers, most severe first. Start here when something is wrong."""
    asker = CALLER.get()
    now = now_ms()
    problems = scope_problems(asker.rights, None, None, now)
    lines = [headline(problems), reachability(problems.facts)]
    listed = with_starts(problems.active[:PER_PAGE], now)
    for problem in listed:
        place = " / ".join(filter(None, (problem.broker.name, problem.vhost)))
        since = f" Since {formats.time_of_day(problem.since_ms)}." if problem.since_ms else ""
        text = f"{problem.severity}: {problem.title}: {problem.object} ({place}). {problem.detail}"
        lines.append(f"- {text}{since} {asker.link(problem.url)}")
    if more := len(problems.active) - len(listed):
        lines.append(f"{more} more on {asker.link('/problems')}")
    return as_data(lines)


def find_by_name(text: str) -> str:
    """Find queues, exchanges, vhosts, nodes and brokers by partial name."""
    asker = CALLER.get()
    results = find(asker.rights, text, now_ms())
    lines = []
    for group in results.groups:
        lines.append(f"{group.title}: {group.total}")
        lines += [f"- {hit.name} ({', '.join(hit.where)}) {asker.link(hit.url)}" for hit in group.hits]
    return as_data(lines) if lines else "No matches found."


def queue(broker: str, vhost: str, name: str) -> str:
    """Diagnose a queue's backlog: its state with evidence, its metrics, and any consumers that are causing delays."""
    asker = CALLER.get()
    row, now = asker.broker(broker), now_ms()
    target = find_queue(asker.rights, row.pk, vhost, name, now)
    if target is None:
        raise NoAnswerError(f"There is no queue {name} in {vhost} on {row.name}. Use `find_by_name` to search for it.")
    page = queue_page(asker.rights, target, timezone.get_current_timezone(), now)
    body = asker.get(queue_path(row, vhost, name))
    figures = ", ".join(_describe_metric(key, value) for key, value in body["figures"].items() if value is not None)
    lines = [
        f"{', '.join(badge.word for badge in page.status.badges)}. {page.standing.sentence} {page.standing.evidence}",
        f"Metrics: {figures}.",
    ]
    details = queue_asked.for_person(queue_asked.read_details(target), target)
    consumers = details.consumers
    if consumers is not None:
        lines.append(f"It has {len(consumers)} consumer{'' if len(consumers) == 1 else 's'}.")
    lines += [f"- At fault: {consumer.name} {consumer.says}" for consumer in at_fault(consumers)]
    if body["dead_letters_of"]:
        lines.append(f"It is the dead-letter queue for {', '.join(body['dead_letters_of'])}.")
    return as_data([*lines, asker.link(queue_url(row.pk, vhost, name))])


def _describe_metric(name: str, value: float | str) -> str:
    """Return a queue metric with its unit, or with the meaning of its code."""
    if isinstance(value, str):
        return f"{name} {value}"
    if name in _CODES:
        return f"{name} {value:g} ({_CODES[name].get(int(value), 'unknown code')})"
    definition = measure(Kind.QUEUE, name)
    unit = definition.unit if definition is not None and definition.unit not in {"count", "ratio"} else ""
    return f"{name} {value:.12g} {unit}".strip()


def dead_letters(broker: str) -> str:
    """List a broker's non-empty dead-letter queues with their sources, and queues that lose dead-lettered messages."""
    asker = CALLER.get()
    row = asker.broker(broker)
    body = asker.get(f"/brokers/{row.pk}/dead-letters", show="letters", sort="letters", order="desc", page_size=_MOST)
    lines = [f"Dead-letter queues with messages: {body['total']}."]
    for dlq in body["items"]:
        total = dlq["figures"]["total"]
        letters = (
            "an unknown number of messages" if total is None else f"{total:,.0f} message{'' if total == 1 else 's'}"
        )
        lines.append(f"- {dlq['name']} in {dlq['vhost']}: {letters} from {', '.join(dlq['sources']) or 'unknown'}")
    lines += [f"- Lost: {dlq['name']} in {dlq['vhost']}. {dlq['fault']['sentence']}" for dlq in body["lost"][:_MOST]]
    return as_data([*lines, asker.link(reverse("pages:broker_dead_letters", args=[row.pk]))])


def failed_messages(broker: str, vhost: str, queue: str, count: int = 500) -> str:
    """Group the first messages in a dead-letter queue by cause of failure, with an example of each.

    The messages are requeued and marked as redelivered. Some quorum queues count that toward their delivery limit, so
    don't repeat this call needlessly. A message at its limit moves to Warren's archive. The result reports both.
    """
    asker = CALLER.get()
    row = asker.broker_with(broker, vhost)
    limit = max(1, min(count, _READ_AT_MOST))
    link = asker.link(queue_url(row.pk, vhost, queue))
    try:
        _, plan = messages.plan(asker.actor, row, vhost, queue, limit, raise_limit=True)
        if plan.method is Method.TAKE:
            raise NoAnswerError(
                f"Nothing was read: requeuing could push messages over the delivery limit of {queue} and destroy them. "
                f"Ask the user to move them to the archive on {link}"
            )
        if not asker.may_act and _uses_delivery_limit(plan):
            raise NoAnswerError(
                f"Nothing was read. Every peek counts toward the delivery limit of {queue}, and this token may only "
                f"read. Ask the user to peek on {link} or to use a token that lets AI assistants act."
            )
        scan = messages.scan(asker.actor, row, vhost, queue, limit, WantedLetters(keep=limit))
    except (ActRefusedError, RefusedError) as error:
        raise NoAnswerError(str(error)) from error
    examples = {message.position: message.letter.body for message in scan.letters}
    lines = [f"Messages read: {scan.looked.count}. {scan.looked.fewer}"]
    if scan.looked.count > scan.looked.taken and _uses_delivery_limit(scan.looked.plan):
        used = 1 + max((message.delivery_count or 0 for message in scan.letters), default=0)
        left = max(0, (scan.looked.facts.delivery_limit or 0) - used)
        lines.append(f"This peek counted toward the queue's delivery limit. Peeks left: at most {left}.")
    if scan.looked.taken:
        lines.append(f"Moved from the queue to Warren's archive, at their delivery limit: {scan.looked.taken}.")
    if archived := inbox.letters_of(row, vhost, queue).count():
        lines.append(f"Messages of this queue in Warren's archive: {archived}. They can be replayed from there.")
    for group in scan.groups[:_CAUSES]:
        body = examples.get(group.sample, b"")[:_LONGEST_BODY].decode(errors="replace")
        lines.append(f"- {group.count} × {group.title}. {group.detail} Group {group.key}. An example: {body}")
    return as_data([*lines, link])


def _uses_delivery_limit(plan: WayToLook) -> bool:
    return bool(plan.changes.delivery_count) and plan.returns_left is not None


def who_may(operation: str, name: str, user: str = "") -> str:
    """List the RabbitMQ users that can run an operation on a queue or exchange, on every broker, and explain why.

    `operation` is one of queue.purge, basic.consume, queue.delete, basic.publish, exchange.delete.
    """
    if operation not in OBJECT_OPERATIONS:
        raise NoAnswerError(f"`operation` must be one of {', '.join(OBJECT_OPERATIONS)}.")
    asker, question = CALLER.get(), {"operation": operation, "name": name, "user": user}
    if not brokers_seen(asker.rights):
        raise NoAnswerError("Reading permissions on a broker requires the operator role. This token is only a viewer.")
    answer = everywhere(asker.rights, question)
    if answer.problem:
        raise NoAnswerError(answer.problem)
    lines = [f"Found in {answer.objects} vhost{'' if answer.objects == 1 else 's'}."]
    for line in answer.lines[:_MOST]:
        why = unescape(strip_tags(line.why or ""))
        lines.append(f"- {line.user.name}, {line.vhost} on {line.broker.name}: {line.verdict}. {why}")
    if len(answer.lines) > _MOST:
        lines.append(f"{len(answer.lines) - _MOST} more are not shown.")
    if not _has_role_wherever_it_sees(asker.rights, Role.OPERATOR):
        lines.append("Only vhosts in which you have the operator role were searched.")
    lines += [f"- Unknown on {row.name}: {why}" for row, why in answer.unread]
    lines += [f"- Did you mean {similar.name}?" for similar in answer.similar]
    return as_data([*lines, asker.link(reverse("pages:access_everywhere"))])


def changes(hours: int = 24) -> str:
    """List recent changes made through Warren, newest first. Omits sign-ins and peeks."""
    asker = CALLER.get()
    since = timezone.now() - dt.timedelta(hours=max(1, min(hours, 24 * 31)))
    rows = trail.visible(asker.rights).filter(at__gte=since).exclude(trail.NO_CHANGE).order_by("-pk")
    lines = [f"Changes: {rows.count()}."]
    if not _has_role_wherever_it_sees(asker.rights, Role.ADMINISTRATOR):
        lines.append("Changes by other users are listed only where you have the administrator role.")
    for entry in rows[:_MOST]:
        where = " ".join(filter(None, (entry.broker_name, entry.vhost, entry.subject)))
        _, sentence = trail.visible_details(asker.rights, entry)
        outcome = "" if entry.outcome == ActOutcome.DONE else f"{entry.outcome.capitalize() or 'No outcome yet'}. "
        lines.append(f"- {entry.at:%Y-%m-%d %H:%M} UTC {entry.who}: {entry.action} {where}. {outcome}{sentence}")
    return as_data([*lines, asker.link(reverse("pages:audit"))])


def _has_role_wherever_it_sees(rights: Rights, role: Role) -> bool:
    return all(scope.role >= role or rights.may(role, scope.broker_id) for scope in rights.scopes)


def alerts() -> str:
    """List the alerts that are firing."""
    asker = CALLER.get()
    body = asker.get("/alerts", state="firing", page_size=_MOST)
    lines = [f"Firing alerts: {body['total']}."]
    lines += [
        f"- {alert['severity']}: {alert['rule']}. {alert['says']} Since {alert['fired_at']}." for alert in body["items"]
    ]
    return as_data([*lines, asker.link(reverse("pages:problems"))])


def route(broker: str, vhost: str, exchange: str, key: str = "", headers: dict[str, Any] | None = None) -> str:
    """Show where a message with this routing key and these headers would be routed. Nothing is published.

    For the default exchange, use `amq.default` or an empty name.
    """
    asker = CALLER.get()
    row = asker.broker(broker)
    headers_json = json.dumps(headers) if headers else ""
    body = asker.get(f"/brokers/{row.pk}/route", vhost=vhost, exchange=exchange, key=key, headers=headers_json)
    if body["queues"]:
        return as_data([f"The message is routed to {', '.join(body['queues'])}."])
    near = [f"- {binding['exchange']} → {binding['destination']}: {binding['why']}" for binding in body["nearest"]]
    return as_data(["The message is unroutable. Closest bindings:" if near else "The message is unroutable.", *near])


def replays() -> str:
    """List the most recent dead-letter replays with their outcomes."""
    asker = CALLER.get()
    body = asker.get("/replays", page_size=10)
    lines = [
        f"- {replay['id']}, {replay['queue']} in {replay['vhost']}: {replay['state']}. {replay['sentence']} "
        f"{asker.link(reverse('pages:replay', args=[replay['id']]))}"
        for replay in body["items"]
    ]
    return as_data(lines) if lines else "No replays yet."


PEEKING: Final[tuple[Callable[..., str], ...]] = (failed_messages,)
TOOLS: Final[tuple[Callable[..., str], ...]] = (
    *(attention, find_by_name, queue, dead_letters, failed_messages, who_may, changes, alerts, route, replays),
)
