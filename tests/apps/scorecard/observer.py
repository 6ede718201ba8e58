"""Sets up teams and channels through Warren's API, and keeps what the teams receive and see."""

import json
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple

from tests.alerts.receivers import http_receiver, status
from tests.apps.scorecard.workload import FALLBACK, Workload

# Takes a method, a path under /api/v1 and a body, and returns the response's JSON.
CallApi = Callable[[str, str, Any], Any]


class Agreement(StrEnum):
    PROBLEM = "On Problems"
    EXPECTED = "Marked as expected"
    QUESTION = "Unanswered question"
    MISSING = "Not on Problems"
    GREEN = "Queue is green"


class Claim(NamedTuple):
    """A page said that messages are lost or that a consumer is stuck."""

    at_s: float
    subject: str
    place: str
    text: str
    agreement: Agreement

    @property
    def is_contradicted(self) -> bool:
        return self.agreement in {Agreement.MISSING, Agreement.GREEN}


@dataclass
class Observer:
    """Each entry has `at_s`, the seconds since the first poll."""

    call_api: CallApi
    read_time_s: Callable[[], float]
    # Webhook payloads, each with its `channel`.
    notifications: list[dict[str, Any]] = field(default_factory=list)
    # One entry for each problem in each sample.
    problems: list[dict[str, Any]] = field(default_factory=list)
    # Changes of states and problems, for reading.
    timeline: list[tuple[float, str]] = field(default_factory=list)
    claims: list[Claim] = field(default_factory=list)
    # The workloads whose teams have yet to mark their problems as expected.
    unmarked: list[Workload] = field(default_factory=list)
    _open: set[str] = field(default_factory=set)

    def sample_problems(self) -> None:
        items = self.call_api("GET", "/problems?recommendation=false&page_size=500", None)["items"]
        at_s = self.read_time_s()
        self.problems += [item | {"at_s": at_s} for item in items]
        current = {"{vhost}/{name}: {severity}: {title}".format(**item): item["detail"] for item in items}
        self.timeline += [(at_s, f"closed {name}") for name in self._open - current.keys()]
        self.timeline += [(at_s, f"opened {name}: {current[name]}") for name in current.keys() - self._open]
        self._open = set(current)
        for workload in [one for one in self.unmarked if one.expected_s <= at_s]:
            self._mark_as_expected(workload)

    def _mark_as_expected(self, workload: Workload) -> None:
        for item in self.call_api("GET", "/problems?page_size=500", None)["items"]:
            if item["name"].startswith(workload.team) and workload.names_cause(item["title"]):
                self.call_api("POST", "/brokers/{broker_id}/problems/{key}/expect".format(**item), {"reason": "Fine"})
                self.timeline.append((self.read_time_s(), "expected {vhost}/{name}: {title}".format(**item)))
                self.unmarked.remove(workload)
                return

    def save(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for name, rows in (("notifications", self.notifications), ("problems", self.problems)):
            (folder / f"{name}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
        sent = [(one["at_s"], "notified {channel}: {title}: {text!r}".format(**one)) for one in self.notifications]
        (folder / "claims.txt").write_text("".join("{:5.0f} s {}: {}: {}: {}\n".format(*one) for one in self.claims))
        lines = [f"{at_s:5.0f} s {text}\n" for at_s, text in sorted(self.timeline + sent)]
        (folder / "timeline.txt").write_text("".join(lines))


@contextmanager
def observe(call_api: CallApi, read_time_s: Callable[[], float], workloads: Sequence[Workload]) -> Iterator[Observer]:
    """Add a fallback channel, and a team with one channel for each workload."""
    observer = Observer(call_api, read_time_s, unmarked=[one for one in workloads if math.isfinite(one.expected_s)])
    with http_receiver() as receiver:

        def receive(handler: Any) -> None:
            # Warren sends to each channel one notification at a time.
            request = next(one for one in reversed(receiver.requests) if one.path == handler.path)
            observer.notifications.append(request.json | {"channel": request.path[1:], "at_s": read_time_s()})
            status(204)(handler)

        receiver.answer = receive
        for name in (FALLBACK, *(workload.team for workload in workloads)):
            settings = {"url": f"http://127.0.0.1:{receiver.port}/{name}"}
            channel = {"name": name, "kind": "webhook", "settings": settings, "fallback": name == FALLBACK}
            call_api("POST", "/alerts/channels", channel)
        for workload in workloads:
            pattern = {"vhost": workload.vhost} if workload.own_vhost else f"{workload.team}.*"
            call_api("POST", "/teams", {"name": workload.team, "queues": [pattern], "notify": [workload.team]})
            if workload.fault_s:
                observer.timeline.append((workload.fault_s, f"fault {workload.team}: {workload.name}"))
        yield observer
