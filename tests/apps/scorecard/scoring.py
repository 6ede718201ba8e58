"""Scores what the webhook receiver got, and what Problems showed."""

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.apps.scorecard.observer import Observer
from tests.apps.scorecard.thresholds import Alert
from tests.apps.scorecard.workload import FALLBACK, Workload

_SLOW_POLL_S = 20
# The incidents that get the credit for an alert on an object that no team owns.
_UNOWNED_RULES = {"node down": "node-down", "memory": "memory-alarm", "connections": "connection-leak"}


@dataclass
class Score:
    """A workload's result. Delays are in seconds since the fault, and None if it never happened."""

    workload: Workload
    detected_s: float | None = None
    notified_s: float | None = None
    cause_named_s: float | None = None
    recipients: list[str] = field(default_factory=list)
    # Titles, while the workload was healthy.
    false_notifications: list[str] = field(default_factory=list)
    false_warnings: list[str] = field(default_factory=list)
    # What else was wrong with the notifications, such as a false "Resolved".
    errors: list[str] = field(default_factory=list)

    def is_in_time(self, delay_s: float | None) -> bool:
        return delay_s is not None and delay_s <= self.workload.deadline_s

    @property
    def passed(self) -> bool:
        is_quiet = not self.false_notifications and not self.false_warnings
        return is_quiet and not self.errors and (not self.workload.fault_s or self.is_in_time(self.cause_named_s))


def score_warren(workload: Workload, observer: Observer) -> Score:
    received = _list_received(workload, observer)
    sent = [one for one in received if one["status"] == "firing"]
    shown = [
        one for one in _list_warnings(observer) if workload.is_scored(one["at_s"]) and _is_problem_about(workload, one)
    ]
    if expected := [one for one in sent if (one["severity"], one["rule"]) == ("warning", workload.expected_warning)]:
        sent.remove(expected[0])
    after = [one for one in sent if workload.is_broken(one["at_s"])]
    owned = [one for one in after if one["channel"] == (FALLBACK if workload.to_fallback else workload.team)]

    def find_delay(events: list[dict[str, Any]]) -> float | None:
        return min((one["at_s"] - workload.fault_s for one in events if workload.is_broken(one["at_s"])), default=None)

    # While nodes restart, brief warnings are true. They only must not notify.
    settled = [one for one in shown if one["at_s"] > 2 * workload.cycle_s and not workload.setup.has_balancer]
    return Score(
        workload,
        detected_s=find_delay(shown + after),
        notified_s=find_delay(owned),
        cause_named_s=find_delay([one for one in owned if workload.names_cause(_get_evidence(one))]),
        recipients=sorted({one["channel"] for one in after}),
        false_notifications=[one["title"] for one in sent if not workload.is_broken(one["at_s"])],
        false_warnings=sorted({one["title"] for one in settled if not workload.is_broken(one["at_s"])}),
        errors=sorted(set(_list_errors(workload, received, observer))),
    )


def _list_received(workload: Workload, observer: Observer) -> list[dict[str, Any]]:
    """Leave out the end of an earlier outage that this workload isn't scored for."""

    def select_alerts(notification: dict[str, Any]) -> set[int]:
        return {subject["alert"] for subject in notification["objects"]}

    scored = [one for one in observer.notifications if workload.is_scored(one["at_s"])]
    about = [one for one in scored if _is_notification_about(workload, one)]
    if not workload.setup.has_balancer:
        return about
    fired = set().union(*(select_alerts(one) for one in about if one["status"] == "firing"))
    return [one for one in scored if fired & select_alerts(one)]


def list_false_recoveries(workload: Workload, observer: Observer) -> list[str]:
    return [
        f"false “{one['title']}” at {one['at_s']:.0f} s"
        for one in _list_received(workload, observer)
        if workload.is_broken(one["at_s"]) and one["at_s"] < workload.recovers_s
        if re.search(r"\bResolved\b|The loss has stopped", f"{one['title']} {one['text']}")
    ]


def _list_errors(workload: Workload, received: list[dict[str, Any]], observer: Observer) -> Iterator[str]:
    yield from list_false_recoveries(workload, observer)
    if workload.setup.has_balancer and workload.fault_s < workload.recovers_s < math.inf:
        own = [one for one in received if one["channel"] == (FALLBACK if workload.to_fallback else workload.team)]
        ends = [one["title"] for one in own if one["status"] == "resolved"]
        if len(ends) != 1:
            yield f"resolved {len(ends)} times"
        elif own[-1]["status"] == "firing" and own[-1]["rule"] in {one["rule"] for one in own[:-1]}:
            yield "notified again after its end"
    for one in received:
        for pattern in workload.forbidden:
            if match := re.search(pattern, one["text"], re.IGNORECASE):
                yield f"said “{match[0]}”"
    if workload.ending and not any(re.search(workload.ending, _get_evidence(one), re.IGNORECASE) for one in received):
        yield "the ending was not reported"
    if workload in observer.unmarked:
        yield "nothing to mark as expected"


def list_unattributed(workloads: Sequence[Workload], observer: Observer) -> list[str]:
    """Describe the notifications and warnings that are about no workload."""
    lines = [
        "Notified {channel}: {title}".format(**one)
        for one in _list_firing(observer)
        if not any(_is_notification_about(workload, one) for workload in workloads)
    ]
    lines += [
        "Problem on {kind} {name}: {title}".format(**one)
        for one in _list_warnings(observer)
        if not any(_is_problem_about(workload, one) for workload in workloads)
    ]
    return sorted(set(lines))


def score_thresholds(workload: Workload, alerts: Sequence[Alert]) -> tuple[Alert | None, list[Alert]]:
    """Return the first alert after the fault, and the false alerts. Each alert is assumed to reach the right team."""
    own = [
        # A poll that began just before the fault may already show it.
        alert._replace(at_s=workload.fault_s) if 0 < workload.fault_s - alert.at_s < _SLOW_POLL_S else alert
        for alert in alerts
        if owns(workload, alert._asdict())
        or _UNOWNED_RULES.get(alert.rule) == workload.name
        or (alert.name, workload.name) == ("shared.dlq", "rejects-to-shared-dlq")
    ]
    first = next((alert for alert in own if workload.is_broken(alert.at_s)), None)
    return first, [alert for alert in own if not workload.is_broken(alert.at_s) and alert.at_s < workload.until_s]


def _list_firing(observer: Observer) -> list[dict[str, Any]]:
    return [one for one in observer.notifications if one["status"] == "firing"]


def _list_warnings(observer: Observer) -> list[dict[str, Any]]:
    return [one for one in observer.problems if one["severity"] in {"warning", "critical"}]


def _get_evidence(notification: dict[str, Any]) -> str:
    """Leave out the advice and the nearest changes, which may mention any cause."""
    return "\n".join([notification["title"], *(subject["line"] for subject in notification["objects"])])


def owns(workload: Workload, subject: dict[str, Any]) -> bool:
    return subject.get("vhost") == workload.team or bool(re.match(rf"{workload.team}\b", subject.get("name", "")))


def _is_notification_about(workload: Workload, notification: dict[str, Any]) -> bool:
    return (
        notification["channel"] == workload.team
        or any(owns(workload, subject) for subject in notification["objects"])
        or (workload.unowned and workload.names_cause(_get_evidence(notification)))
    )


def _is_problem_about(workload: Workload, problem: dict[str, Any]) -> bool:
    return (
        problem["team"] == workload.team
        or owns(workload, problem)
        or (workload.unowned and workload.names_cause(problem["title"]))
    )
