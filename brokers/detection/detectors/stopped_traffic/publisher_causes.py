"""Finds the event that stopped a queue's publisher: lost access, a node restart or a deploy."""

import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from brokers.access.models import AccessChange
from brokers.access.records import RecordKind
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import AMQP_091, UsageOperation
from brokers.core.clock import MINUTE_MS
from brokers.detection.clients.reading import quote_names
from brokers.detection.detectors.stopped_traffic.retries import CounterHistory
from brokers.detection.detectors.stopped_traffic.stop import LEAD_MS, Cause, Stop
from brokers.polling.snapshot.events import EventKind
from brokers.status.details import get_queue_traits
from brokers.timeline.compare import NEW_CLIENT_VERSION

# The protocols' names in RabbitMQ's sign-in counters, and in usage data.
PROTOCOLS: Final = {"amqp091": AMQP_091, "amqp10": "AMQP 1.0", "mqtt": "MQTT", "stream": "Stream"}
# Channels are listed about once a minute.
_LISTED_MS: Final = 75_000
_RESUME_MS: Final = 90_000
# Traffic that was steady for this long is unlikely to end beside an unrelated deploy.
_ESTABLISHED_MS: Final = 60 * MINUTE_MS
_RESTORE_ACCESS: Final = "Restore the user and its permissions, or give the publisher new credentials."
_CHECK_PASSWORD: Final = "Check the publisher’s password, and that its user exists. RabbitMQ’s log names the user."  # noqa: S105
_CHECK_PERMISSIONS: Final = "Search the publisher’s log for ACCESS_REFUSED or NOT_FOUND, and check its permissions."
_CHECK_DEPLOY: Final = "Check the publisher’s log and settings, or roll back the deploy."
_UNPROVEN: Final = "RabbitMQ doesn’t count them per client, so they may be unrelated."


def find_publisher_cause(
    stop: Stop, sign_in_failures: Mapping[str, CounterHistory], closed_channels: CounterHistory
) -> Cause | None:
    """Return the cause with the best evidence. A counter of the whole broker never replaces a known event."""
    publishers = _find_departed_publishers(stop)
    users = {one.user for one in publishers}
    event = _find_access_change(stop, users)
    failure = _find_refusal(stop, users) or _find_failing_user(stop, users)
    if not failure:
        event = event or _find_restart(stop) or _find_deploy(stop, publishers)
        failure = _find_failed_sign_ins(stop, publishers, sign_in_failures)
    if event and failure:
        event = event._replace(text=f"{event.text} {failure.text}", may_be_planned=False)
    cause = event or failure or _find_reconnect_loop(stop, users, closed_channels)
    if cause and len(users) == 1:
        names = quote_names(sorted(one.client or one.user for one in publishers))
        verb = "disconnected" if publishers[-1].operation == UsageOperation.CONNECT else "stopped publishing"
        return cause._replace(text=f"{cause.text} {names} {verb} at that time.")
    return cause


def _list_protocols(stop: Stop) -> set[str]:
    """Return the protocols that the publisher can have used."""
    if get_queue_traits(stop.queue).stream:
        return set(PROTOCOLS.values())
    if not stop.is_counted:
        return {"AMQP 1.0", "MQTT"}
    # Older versions pass other protocols through an AMQP 0-9-1 channel, which is counted.
    return {AMQP_091, *(one.name for one in stop.events.usage[UsageOperation.CONNECT] if _has_departed(stop, one))}


def _has_departed(stop: Stop, client: Observation) -> bool:
    # A large broker's clients may not have been listed since the stop.
    is_missed = client.operation == UsageOperation.PUBLISH or client.last_ms < stop.events.listed_ms
    return is_missed and stop.coincides_with(client.last_ms, client.last_ms + _LISTED_MS)


def _find_departed_publishers(stop: Stop) -> list[Observation]:
    """Return the clients that were last seen publishing when the traffic stopped.

    Only the event listener knows their exchanges. Otherwise, any client of the vhost can be the publisher.
    """
    usage = stop.events.usage
    known = [one for one in usage[UsageOperation.PUBLISH] if one.name in stop.upstream or one.name == "amq.default"]
    candidates = [*known, *usage[UsageOperation.UNKNOWN_PUBLISH]] if stop.is_counted else []
    if not stop.is_counted or get_queue_traits(stop.queue).stream:
        # These clients have no channels that would show whether they publish.
        protocols = _list_protocols(stop) - {AMQP_091}
        candidates += [one for one in usage[UsageOperation.CONNECT] if one.name in protocols]
    departed = [one for one in candidates if _has_departed(stop, one)]
    consumers = (stop.events.routes.state.consumers or {}).get(stop.queue.name)
    own_users = {one.user for one in consumers.subscribers} if consumers else set()
    return (
        [one for one in departed if one.name in stop.upstream]
        or [one for one in departed if one.user in own_users]
        or departed
    )


def _find_access_change(stop: Stop, users: set[str]) -> Cause | None:
    # Deleting a user also deletes its permissions.
    for change in sorted(stop.events.access_changes, key=lambda one: one.kind != RecordKind.USER):
        if change.user not in users or not stop.coincides_with(change.since_ms, change.at_ms, LEAD_MS):
            continue
        if change.kind == RecordKind.USER and change.after is None:
            return Cause("A publisher’s user was deleted.", _RESTORE_ACCESS, member=change.by_whom)
        if _may_block_publishing(stop, change):
            return Cause("A publisher’s permissions were changed.", _RESTORE_ACCESS, member=change.by_whom)
    return None


def _may_block_publishing(stop: Stop, change: AccessChange) -> bool:
    if change.kind == RecordKind.TOPIC_PERMISSIONS:
        applies = change.after and (change.exchange in stop.upstream or stop.events.routes.state.bindings is None)
        names = ["write"]
    else:
        applies = change.kind == RecordKind.PERMISSIONS and change.before
        # Many publishers declare their exchange first.
        names = ["write", "configure"]
    before = change.before or {}
    after = change.after or {}
    return bool(applies) and any(after.get(name, "") not in {before.get(name), ".*"} for name in names)


def _find_refusal(stop: Stop, users: set[str]) -> Cause | None:
    for one in stop.events.usage[UsageOperation.REFUSED]:
        is_on_route = one.kind != "queue" and one.name in stop.upstream and one.detail in {"", "basic.publish"}
        is_new = stop.coincides_with(one.first_ms - MINUTE_MS, one.first_ms)
        is_related = is_new or is_on_route or one.kind == "vhost" or one.name == "amq.default"
        is_publisher = (one.user in users and is_related) or (is_on_route and is_new)
        if is_publisher and stop.coincides_with(one.first_ms - MINUTE_MS, one.last_ms):
            return Cause(
                "RabbitMQ refused a publisher access, for lack of a permission.",
                _CHECK_PERMISSIONS,
                may_be_planned=False,
            )
    return None


def _list_failing_users(stop: Stop) -> set[str]:
    failures = stop.events.usage[UsageOperation.FAILED_SIGN_IN]
    return {one.user for one in failures if one.last_ms >= stop.at_ms and one.name != "HTTP"}


def _find_failing_user(stop: Stop, users: set[str]) -> Cause | None:
    if users.isdisjoint(_list_failing_users(stop)):
        return None
    return Cause("A publisher’s user has had failed sign-ins since then.", _CHECK_PASSWORD, may_be_planned=False)


def _find_failed_sign_ins(
    stop: Stop, publishers: Sequence[Observation], counters: Mapping[str, CounterHistory]
) -> Cause | None:
    # The listener has named another user, or the publisher's password still works.
    if publishers and (_list_failing_users(stop) or all(_has_signed_in_again(stop, one) for one in publishers)):
        return None
    protocols = _list_protocols(stop)
    if any(PROTOCOLS[name] in protocols and one.has_risen_since(stop.at_ms, 1.15) for name, one in counters.items()):
        text = f"Failed sign-ins began on the broker at the same time. {_UNPROVEN}"
        return Cause(text, _CHECK_PASSWORD, may_be_planned=False)
    return None


def _has_signed_in_again(stop: Stop, publisher: Observation) -> bool:
    later_ms = stop.at_ms + stop.gap_ms + MINUTE_MS
    usage = stop.events.usage
    # Several applications can share a user, and a connection outlasts a password change.
    clients = {
        one.client for one in usage[UsageOperation.CONNECT] if one.user == publisher.user and one.last_ms > later_ms
    }
    return publisher.client in clients and any(
        one.user == publisher.user and one.last_ms > stop.at_ms + stop.gap_ms for one in usage[UsageOperation.SIGN_IN]
    )


def _find_restart(stop: Stop) -> Cause | None:
    node_kinds = {EventKind.NODE_RESTARTED, EventKind.NODE_DOWN}
    events = [one for one in stop.events.node_events if one.at_ms >= stop.at_ms - MINUTE_MS]
    # A restart well after the broker was reachable again is another outage.
    if back_ms := min(
        (one.at_ms for one in events if one.kind == EventKind.BACK and one.at_ms > stop.at_ms), default=0
    ):
        events = [one for one in events if one.at_ms <= back_ms + MINUTE_MS]
    kinds = {one.kind for one in events}
    # Warren notices an outage a few polls late, and a restart only when the node is back.
    outages = [one for one in events if one.kind in {*node_kinds, EventKind.UNREACHABLE}]
    if kinds.isdisjoint(node_kinds) or not any(stop.coincides_with(one.at_ms - 15_000, one.at_ms) for one in outages):
        return None
    # Publishers need some time to resume once their node is back.
    if any(one.kind == EventKind.NODE_UP and stop.events.context.now_ms - one.at_ms < _RESUME_MS for one in events):
        return None
    what = "restarted" if EventKind.NODE_RESTARTED in kinds else "went down"
    return Cause(
        f"A RabbitMQ node {what}, and publishing didn’t resume.",
        "Restart the publisher, and enable automatic reconnection in its client library.",
        may_be_planned=False,
    )


def _find_deploy(stop: Stop, publishers: Sequence[Observation]) -> Cause | None:
    names = (stop.queue.name, *stop.upstream, *(one.client or one.user for one in publishers))
    applications = {word for name in names for word in _list_words(name)[:1]}
    for note in stop.events.deploys:
        # A pipeline can add its note after the rollout.
        if not stop.coincides_with(note.at_ms - MINUTE_MS, note.end_ms or note.at_ms, LEAD_MS):
            continue
        if note.queues:
            is_related = fnmatchcase(stop.queue.name, note.queues)
        else:
            is_established = note.vhost is not None and stop.at_ms - stop.began_ms >= _ESTABLISHED_MS
            is_related = is_established or not applications.isdisjoint(_list_words(note.text))
        # Traffic that began with the deploy was its migration or backfill.
        if is_related and note.at_ms > stop.began_ms + MINUTE_MS:
            # Members who are limited to a vhost can't read a note on the whole broker.
            text = "" if note.broker_id and note.vhost is None else f": {quote_names([note.text])}"
            return Cause(f"This began with a {note.kind}{text}.", _CHECK_DEPLOY)
    for row in stop.list_changes(NEW_CLIENT_VERSION, lead_ms=MINUTE_MS):
        if row.change and row.name == stop.queue.name:
            return Cause(f"This began with a deploy. {row.change.title}.", _CHECK_DEPLOY)
    return None


def _find_reconnect_loop(stop: Stop, users: set[str], closed_channels: CounterHistory) -> Cause | None:
    """RabbitMQ has no counter for refused publishes, but it closes the channel each time."""
    usage = stop.events.usage
    later_ms = stop.at_ms + stop.gap_ms + MINUTE_MS
    publishes = (*usage[UsageOperation.PUBLISH], *usage[UsageOperation.UNKNOWN_PUBLISH])
    silent = users - {one.user for one in publishes if one.last_ms > later_ms}
    consumers = (stop.events.routes.state.consumers or {}).values()
    # The sign-ins of a user that also consumes may be a restart of its consumers.
    silent -= {one.user for queue in consumers for one in queue.subscribers}
    if any(one.user in silent and one.last_ms > later_ms for one in usage[UsageOperation.SIGN_IN]) and stop.is_counted:
        text = "A publisher has reconnected without publishing, as it does if access is refused."
        return Cause(text, _CHECK_PERMISSIONS, may_be_planned=False)
    if users and stop.is_counted and closed_channels.has_risen_since(stop.at_ms, 1.5):
        text = f"Since then, more channels are closing, as they do if access is refused. {_UNPROVEN}"
        return Cause(text, _CHECK_PERMISSIONS, may_be_planned=False)
    return None


def _list_words(text: str) -> list[str]:
    return re.findall(r"[^\W\d_]{3,}", text.lower())
