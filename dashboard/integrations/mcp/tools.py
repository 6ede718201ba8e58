"""MCP tools that return short text reports about brokers, with links to Warren's pages.

The tools have no side effects, except for `failed_messages`, which peeks at a queue. Text that comes from brokers or
messages is marked as untrusted in the output.
"""

import datetime as dt
import json
from collections.abc import Callable, Sequence
from typing import Any, Final

from django.urls import reverse
from django.utils import timezone

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url
from brokers.core.units.plurals import pluralize
from brokers.messages.content.reading import load_queue_reader
from brokers.messages.jobs.archive import archiving
from brokers.messages.reading.peek.filtering import PeekFilter
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import PeekMethod, PeekPlan, needs_policy_consent
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.counters.uncounted import MissedTraffic
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.lag.time_lag import LagSource
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.registry.models import Broker
from dashboard.access.queries.all_brokers import OBJECT_OPERATIONS, check_access_on_all_brokers, list_visible_brokers
from dashboard.access.queries.markup import strip_markup
from dashboard.accounts.audit import ActionOutcome, ActionRefusedError
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Rights, Role
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.targets import describe_target
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.api.quantities import Count, Hours
from dashboard.integrations.mcp.caller import CALLER, ToolCallError, build_queue_api_path, mark_as_untrusted
from dashboard.messages.actions import messages
from dashboard.messages.actions.scans import record_scan_view_in_audit_log
from dashboard.messages.queries.collected import count_collected
from dashboard.messages.queries.group_list import build_group_rows
from dashboard.messages.queries.scan_status import get_scan_status
from dashboard.problems.queries.filters import collapse_incidents, group_similar_problems
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.problems.queries.page import EXPANDED_MEMBERS, PER_PAGE
from dashboard.problems.queries.rows import build_problem_rows
from dashboard.problems.queries.summary import (
    describe_broker_reachability,
    format_problem_headline,
    format_recommendation_headline,
    format_severity_counts,
)
from dashboard.queues.queries import read_consumers_and_bindings as queue_asked
from dashboard.queues.queries.consumer_rows import list_stuck_consumers
from dashboard.queues.queries.page import build_queue_page
from dashboard.shell.queries.objects import search_objects

_MOST: Final = 30
_READ_AT_MOST: Final = 2_000
_CAUSES: Final = 12
_LONGEST_BODY: Final = 300
_CODES: Final = {
    "consumer_state": {state.value: state.name.lower().replace("_", " ") for state in ConsumerState},
    "failure_state": {state.value: state.name.lower().replace("_", " ") for state in FailureState},
    "lag_source": {
        LagSource.COUNTERS.value: "computed from counters",
        LagSource.HEAD_TIMESTAMP.value: "the timestamp of the oldest message",
        LagSource.STREAM_OFFSETS.value: "computed from stream offsets",
        LagSource.AT_LEAST.value: "time_lag is a lower bound",
        LagSource.ABOUT.value: "time_lag is an estimate",
    },
    "tentative": {0: "consumer_state is established", 1: "consumer_state is too recent to be a problem"},
    "uncounted": {
        0: "RabbitMQ counts all traffic",
        MissedTraffic.ENTERING.value: "RabbitMQ does not count some publishes",
        MissedTraffic.LEAVING.value: "RabbitMQ does not count some deliveries",
        (MissedTraffic.ENTERING | MissedTraffic.LEAVING).value: "RabbitMQ does not count some publishes and deliveries",
    },
}


def attention(recommendation: bool | None = None) -> str:
    """List the open problems on all RabbitMQ brokers, most severe first. Start here when something is wrong.

    Set `recommendation` to false for only what needs action now, or to true for only recommendations.
    """
    asker = CALLER.get()
    now = clock.now_ms()
    problems = list_open_problems(asker.rights, None, None, now)
    if recommendation is not None:
        problems = problems.select(recommendations=recommendation)
    if recommendation:
        headline = format_recommendation_headline(problems.active)
    else:
        headline = (
            f"{format_severity_counts([*problems.system, *collapse_incidents(problems.active)])}."
            if problems.active
            else format_problem_headline(problems)
        )
    lines = [headline, describe_broker_reachability(problems.facts)]
    lines += [f"- {one.severity}: {one.title} (Warren itself). {one.detail}" for one in problems.system[:PER_PAGE]]
    # An assistant can't expand an incident's row.
    groups: list[Sequence[Problem]] = []
    for group in group_similar_problems(problems.active)[:PER_PAGE]:
        groups += [(problem,) for problem in group[:EXPANDED_MEMBERS]] if group[0].incident else [group]
    listed = build_problem_rows(asker.rights, problems.facts, groups[:PER_PAGE], now)
    for row in listed:
        problem = row.problem
        place = " / ".join(filter(None, (problem.broker.name, problem.fault.vhost)))
        notes = [
            row.start_time_text and f"S{row.start_time_text[1:]}.",
            "This is a recommendation." if problem.is_recommendation else "",
            f"Incident: {problem.incident.title}." if problem.incident else "",
            f"Owner: {problem.team.name}." if problem.team else "",
            f"Acknowledged by {row.acknowledgment.by}." if row.acknowledgment else "",
        ]
        title, detail = row.api_text
        text = f"{row.severity}: {title}: {row.object} ({place}). {detail}"
        lines.append(" ".join(["-", text, *filter(None, notes), asker.build_url(row.object_url)]))
    if more := len(problems.active) - sum(row.count for row in listed):
        page = "pages:recommendations" if recommendation else "pages:problems"
        lines.append(f"{more} more on {asker.build_url(reverse(page))}")
    return mark_as_untrusted(lines)


def find_by_name(text: str) -> str:
    """Find queues, exchanges, vhosts, nodes and brokers by partial name."""
    asker = CALLER.get()
    results = search_objects(asker.rights, text, clock.now_ms())
    lines = []
    for group in results.groups:
        lines.append(f"{group.title}: {group.total}")
        lines += [f"- {hit.name} ({', '.join(hit.location)}) {asker.build_url(hit.url)}" for hit in group.hits]
    return mark_as_untrusted(lines) if lines else "No matches found."


def queue(broker: str, vhost: str, name: str) -> str:
    """Diagnose a queue's backlog. Returns its state with an explanation, its metrics, and any stuck consumers."""
    asker = CALLER.get()
    row, now = asker.get_broker(broker), clock.now_ms()
    target = find_queue(asker.rights, row.pk, vhost, name, now)
    if target is None:
        raise ToolCallError(f"There is no queue {name} in {vhost} on {row.name}. Use `find_by_name` to search for it.")
    page = build_queue_page(asker.rights, target, timezone.get_current_timezone(), now)
    body = asker.get(build_queue_api_path(row, vhost, name))
    figures = ", ".join(_describe_metric(key, value) for key, value in body["figures"].items() if value is not None)
    lines = [
        (
            f"{', '.join(badge.word for badge in page.status.badges)}. {page.standing.description} "
            f"{page.standing.evidence}"
        ),
        f"Metrics: {figures}.",
    ]
    details = queue_asked.redact_queue_details_for_user(queue_asked.fetch_queue_details(target), target)
    consumers = details.consumers
    if consumers is not None:
        lines.append(f"It has {len(consumers)} {pluralize('consumer', len(consumers))}.")
    lines += [
        f"- At fault: {consumer.name} {consumer.stuck_consumer_description}"
        for consumer in list_stuck_consumers(consumers)
    ]
    if body["dead_letters_of"]:
        lines.append(f"It is the dead-letter queue for {', '.join(body['dead_letters_of'])}.")
    return mark_as_untrusted([*lines, asker.build_url(build_queue_url(row.pk, vhost, name))])


def _describe_metric(name: str, value: float | str) -> str:
    """Format a queue metric as text, followed by its unit or, for a status code, by the code's meaning."""
    if isinstance(value, str):
        return f"{name} {value}"
    if name in _CODES:
        return f"{name} {value:g} ({_CODES[name].get(int(value), 'unknown code')})"
    definition = get_metric_definition(Kind.QUEUE, name)
    unit = definition.unit if definition is not None and definition.unit not in {"count", "ratio"} else ""
    return f"{name} {value:.12g} {unit}".strip()


def dead_letters(broker: str) -> str:
    """List a broker's non-empty dead-letter queues, with the source queues of each.

    Also lists the queues whose dead-lettered messages are being lost.
    """
    asker = CALLER.get()
    row = asker.get_broker(broker)
    body = asker.get(f"/brokers/{row.pk}/dead-letters", show="letters", sort="letters", order="desc", page_size=_MOST)
    lines = [f"Dead-letter queues with messages: {body['total']}."]
    for dlq in body["items"]:
        total = dlq["figures"]["total"]
        messages = "an unknown number of messages" if total is None else f"{total:,.0f} {pluralize('message', total)}"
        if dlq["collected"] is not None:
            messages = f"{dlq['collected']:,} collected in Warren's archive, and in RabbitMQ {messages}"
        lines.append(f"- {dlq['name']} in {dlq['vhost']}: {messages} from {', '.join(dlq['sources']) or 'unknown'}")
    lines += [f"- Lost: {dlq['name']} in {dlq['vhost']}. {dlq['fault']['sentence']}" for dlq in body["lost"][:_MOST]]
    return mark_as_untrusted([*lines, asker.build_url(reverse("pages:broker_dead_letters", args=[row.pk]))])


def failed_messages(
    broker: str, vhost: str, queue: str, count: Count = 500, *, allow_policy: bool | None = None
) -> str:
    """Group the first messages in a dead-letter queue by cause of failure, with an example of each.

    The messages are read and then requeued, which marks them as redelivered. In some quorum queues, each read counts
    toward the delivery limit, so don't repeat this call needlessly. Messages that have reached the limit are moved to
    Warren's archive instead of being requeued. The result says whether the read counted toward the limit, and how many
    messages were archived.

    By default, a temporary policy may raise a quorum queue's delivery limit during the read. `allow_policy=false`
    forbids that. An untested RabbitMQ requires `allow_policy=true`, which can archive every message. Ask the user
    before you set it.
    """
    asker = CALLER.get()
    row = asker.get_broker_if_vhost_is_visible(broker, vhost)
    limit = max(1, min(count, _READ_AT_MOST))
    link = asker.build_url(build_queue_url(row.pk, vhost, queue))
    try:
        if collected := count_collected(row.pk, vhost, queue):
            heading = f"Warren collects this queue, so RabbitMQ was not read. Collected messages: {collected}."
            return mark_as_untrusted([heading, *_describe_collected_groups(row, vhost, queue), link])
        facts, plan = messages.choose_peek_method(asker.actor, row, vhost, queue, limit, allow_policy=allow_policy)
        if needs_policy_consent(facts):
            wording = describe_peek(plan, facts, queue)
            raise ToolCallError(
                f"{wording.title} {wording.detail} If the user agrees, repeat the call with allow_policy=true."
            )
        if plan.method is PeekMethod.ARCHIVE:
            raise ToolCallError(
                f"Nothing was read: requeuing could push messages over the delivery limit of {queue} and destroy them. "
                f"Ask the user to move them to the archive on {link}"
            )
        if not asker.may_act and _is_delivery_limit_affected_by_peek(plan):
            raise ToolCallError(
                f"Nothing was read. Every peek counts toward the delivery limit of {queue}, and this token may only "
                f"read. Ask the user to peek on {link} or to use a token that lets AI assistants act."
            )
        scan = messages.scan_messages(
            asker.actor, row, vhost, queue, limit, PeekFilter(keep=limit), allow_policy=allow_policy
        )
    except (ActionRefusedError, RefusedError) as error:
        raise ToolCallError(str(error)) from error
    reader = load_queue_reader(row.pk, vhost, queue)
    examples = {message.position: reader.read(message.raw) for message in scan.messages}
    lines = [f"Messages read: {scan.peek.count}. {scan.peek.warning}"]
    if scan.peek.count > scan.peek.archived and _is_delivery_limit_affected_by_peek(scan.peek.plan):
        used = 1 + max((message.delivery_count or 0 for message in scan.messages), default=0)
        left = max(0, (scan.peek.facts.delivery_limit or 0) - used)
        lines.append(f"This peek counted toward the queue's delivery limit. Peeks left: at most {left}.")
    if scan.peek.archived:
        lines.append(f"Moved from the queue to Warren's archive, at their delivery limit: {scan.peek.archived}.")
    if archived := archiving.get_archived_messages(row, vhost, queue).count():
        lines.append(f"Messages of this queue in Warren's archive: {archived}. They can be replayed from there.")
    for stats in scan.groups[:_CAUSES]:
        group = stats.group
        example = examples.get(stats.sample)
        body = example.json[:_LONGEST_BODY].decode(errors="replace") if example else ""
        lines.append(f"- {stats.count} × {group.title}. {group.detail} Group {group.key}. An example: {body}")
    return mark_as_untrusted([*lines, link])


def _is_delivery_limit_affected_by_peek(plan: PeekPlan) -> bool:
    return bool(plan.changes.delivery_count) and plan.returns_left is not None


def _describe_collected_groups(broker: Broker, vhost: str, queue: str) -> list[str]:
    asker = CALLER.get()
    scan = get_scan_status(asker.rights, broker, vhost, queue, is_archive=True).scan
    if scan is None:
        return ["The messages are still being grouped. Try again in a few seconds."]
    record_scan_view_in_audit_log(asker.actor, scan)
    return [
        f"- {row.scanned.count} × {row.title}. {row.summary.shared_text} Group {row.key}."
        for row in build_group_rows(scan)[:_CAUSES]
    ]


def who_may(operation: str, name: str, user: str = "") -> str:
    """List who can run an operation on a queue or exchange, on every broker, and explain why.

    Covers RabbitMQ users and Warren's members, service accounts and tokens. `user` selects one RabbitMQ user.
    `operation` is one of queue.purge, basic.consume, queue.delete, basic.publish, exchange.delete.
    """
    if operation not in OBJECT_OPERATIONS:
        raise ToolCallError(f"`operation` must be one of {', '.join(OBJECT_OPERATIONS)}.")
    asker, question = CALLER.get(), {"operation": operation, "name": name, "user": user}
    if not list_visible_brokers(asker.rights):
        raise ToolCallError("Reading permissions on a broker requires the operator role. This token is only a viewer.")
    answer = check_access_on_all_brokers(asker.rights, question)
    if answer.problem:
        raise ToolCallError(answer.problem)
    lines = [f"Found in {answer.objects} {pluralize('vhost', answer.objects)}."]
    for line in answer.lines[:_MOST]:
        why = strip_markup(line.why or "")
        who = f"{line.kind_label} {line.user.name}".lstrip()
        lines.append(f"- {who}, {line.vhost} on {line.broker.name}: {line.result_label}. {why}")
    if len(answer.lines) > _MOST:
        lines.append(f"{len(answer.lines) - _MOST} more are not shown.")
    if answer.note:
        lines.append(answer.note)
    if not _has_role_in_every_granted_scope(asker.rights, Role.OPERATOR):
        lines.append("Only vhosts in which you have the operator role were searched.")
    lines += [f"- Unknown on {row.name}: {why}" for row, why in answer.unread]
    lines += [f"- Did you mean {similar.name}?" for similar in answer.similar]
    return mark_as_untrusted([*lines, asker.build_url(reverse("pages:access_everywhere"))])


def changes(hours: Hours = 24) -> str:
    """List recent changes made through Warren, newest first. Omits sign-ins and peeks."""
    asker = CALLER.get()
    since = clock.now() - dt.timedelta(hours=max(1, min(hours, 24 * 31)))
    recent_entries = audit_queries.get_visible_entries(asker.rights).filter(at__gte=since)
    rows = recent_entries.exclude(audit_queries.NO_CHANGE).order_by("-pk")
    lines = [f"Changes: {rows.count()}."]
    if not _has_role_in_every_granted_scope(asker.rights, Role.ADMINISTRATOR):
        lines.append("Changes by other users are listed only where you have the administrator role.")
    for entry in rows[:_MOST]:
        details, detail = audit_queries.get_visible_details(asker.rights, entry)
        where = " ".join(dict.fromkeys(filter(None, (entry.broker_name, entry.vhost, describe_target(entry, details)))))
        outcome = "" if entry.outcome == ActionOutcome.DONE else f"{entry.outcome.capitalize() or 'No outcome yet'}. "
        lines.append(f"- {entry.at:%Y-%m-%d %H:%M} UTC {entry.who}: {entry.action} {where}. {outcome}{detail}")
    return mark_as_untrusted([*lines, asker.build_url(reverse("pages:audit"))])


def _has_role_in_every_granted_scope(rights: Rights, role: Role) -> bool:
    return all(scope.role >= role or rights.has_role(role, scope.broker_id) for scope in rights.scopes)


def alerts() -> str:
    """List the alerts that are firing."""
    asker = CALLER.get()
    body = asker.get("/alerts", state="firing", page_size=_MOST)
    lines = [f"Firing alerts: {body['total']}."]
    lines += [
        f"- {alert['severity']}: {alert['rule']}. {alert['says']} Since {alert['fired_at']}." for alert in body["items"]
    ]
    return mark_as_untrusted([*lines, asker.build_url(reverse("pages:problems"))])


def route(broker: str, vhost: str, exchange: str, key: str = "", headers: dict[str, Any] | None = None) -> str:
    """Show where a message with this routing key and these headers would be routed. Nothing is published.

    For the default exchange, use `amq.default` or an empty name.
    """
    asker = CALLER.get()
    row = asker.get_broker(broker)
    headers_json = json.dumps(headers) if headers else ""
    body = asker.get(f"/brokers/{row.pk}/route", vhost=vhost, exchange=exchange, key=key, headers=headers_json)
    if body["queues"]:
        return mark_as_untrusted([f"The message is routed to {', '.join(body['queues'])}."])
    near = [f"- {binding['exchange']} → {binding['destination']}: {binding['why']}" for binding in body["nearest"]]
    return mark_as_untrusted(
        ["The message is unroutable. Closest bindings:" if near else "The message is unroutable.", *near]
    )


def replays() -> str:
    """List the most recent dead-letter replays with their outcomes."""
    asker = CALLER.get()
    body = asker.get("/replays", page_size=10)
    lines = [
        f"- {replay['id']}, {replay['queue']} in {replay['vhost']}: {replay['outcome']}. "
        f"{replay['outcome_summary']} {replay['sentence']} "
        f"{asker.build_url(reverse('pages:replay', args=[replay['id']]))}"
        for replay in body["items"]
    ]
    return mark_as_untrusted(lines) if lines else "No replays yet."


PEEKING: Final[tuple[Callable[..., str], ...]] = (failed_messages,)
TOOLS: Final[tuple[Callable[..., str], ...]] = (
    *(attention, find_by_name, queue, dead_letters, failed_messages, who_may, changes, alerts, route, replays),
)
