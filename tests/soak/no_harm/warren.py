"""Uses Warren in the test's process: its API, its taps, and its periodic tasks and jobs on a clock that skips."""

import json
import re
import shlex
import textwrap
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.test import Client

from brokers.jobs.models import Job, JobState
from brokers.jobs.periodic.runner import is_task_due, run_task
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.safety_copies import REQUEUED
from dashboard.accounts.rights import Role
from dashboard.accounts.tokens import create_token
from dashboard.messages.actions.tap_feed import TapFeed
from dashboard.schedule import TASKS
from tests.messages.auto_scans.site import poll_now
from tests.messages.tap.support import watch
from tests.soak.no_harm.application import parse_label
from tests.support.builders import make_user
from tests.support.clock import Clock
from tests.support.messages.dead_letters import register_test_broker, run_job_inline
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

_MESSAGE_TASKS = [task for task in TASKS if ".messages." in task.run]


class Warren:
    def __init__(self, server: TestBroker, vhost: str, clock: Clock, rabbitmqctl: Callable[..., str]) -> None:
        # Only the reads that returned messages.
        self.reads = Counter[str]()
        self.refusals: set[str] = set()
        # How many messages Warren has reported keeping, by kind of read.
        self.reported = Counter[str]()
        self._server = server
        self._vhost = vhost
        self._clock = clock
        self._rabbitmqctl = rabbitmqctl
        self._broker = register_test_broker(server)
        self._queues = f"brokers/{self._broker.pk}/queues/{vhost}"
        token = create_token(make_user("admin", Role.ADMINISTRATOR), "test")[0]
        self._client = Client(headers={"Authorization": f"Bearer {token}"})

    def work(self, after_s: float) -> None:
        """Skip some time, poll, and run the tasks and jobs that are due."""
        self._clock.advance(after_s)
        poll_now(self._broker.pk)
        for task in _MESSAGE_TASKS:
            if is_task_due(task, self._clock.now_ms):
                run_task(task)
        self._run_jobs()
        for queue in self._call("GET", "automatic-scans/queues")["items"]:
            if queue["reason"]:
                self._record_refusal(f"follow ({queue['mode']})", queue["reason"])

    def peek(self, queue: str, count: int, *, allow_policy: bool) -> None:
        path = f"{self._queues}/{queue}/messages?count={count}&allow_policy={allow_policy}"
        if answer := self._call("GET", path, read="peek"):
            self.reads["peek"] += bool(answer["messages"])
            self.reported["peek"] += answer["archived"]

    def scan(self, queue: str) -> None:
        self._call("POST", f"{self._queues}/{queue}/scan", read="scan")
        self._run_jobs()

    def follow(self, queue: str, mode: str) -> None:
        """If Warren may not remove the delivery limit, first run the command that it shows, as an operator would."""
        limit = self._call("GET", f"{self._queues}/{queue}/limit-policy")
        if limit["command"] and not limit["can_apply"]:
            self._rabbitmqctl(*shlex.split(limit["command"])[1:])
        place = {"vhost": self._vhost, "queue": queue}
        rule = {"broker_id": self._broker.pk, "mode": mode, "allow_policy": True, "raise_delivery_counts": True}
        self._call("POST", "automatic-scans/rules", read=f"follow ({mode})", queues=[place], **place, **rule)

    def is_following(self, queue: str) -> bool:
        return any(rule["queue"] == queue for rule in self._call("GET", "automatic-scans/rules")["items"])

    def unfollow(self, queue: str) -> None:
        for rule in self._call("GET", "automatic-scans/rules")["items"]:
            if rule["queue"] == queue:
                self._call("DELETE", f"automatic-scans/rules/{rule['id']}")

    @contextmanager
    def tap(self, kind: str, name: str) -> Iterator[None]:
        with watch(self._broker, self._vhost, name, kind) as session:
            self._tap = session
            yield
        status = TapFeed(session).get_status()
        self.reads["tap"] += bool(status.received)
        if status.failed:
            self._record_refusal("tap", status.end_reason)

    def wait_for_tapped_message(self) -> None:
        wait_until(lambda: self._tap.buffer.received or self._tap.ended.is_set(), 120, "the tap receives a message")

    def list_held(self, note: str | None = None) -> dict[str, str]:
        """Return the source of each message that the API lists in the archive or among the safety copies."""
        return {parse_label(one["body"]): queue for queue, one in self._iter_held() if note in {None, one["note"]}}

    def count_removed(self) -> int:
        """Count the held messages, apart from the copies of requeued ones, which only the archive reports."""
        return sum(message["note"] != REQUEUED for _, message in self._iter_held())

    def _iter_held(self) -> Iterator[tuple[str, dict[str, Any]]]:
        for queue in set(ArchivedMessage.objects.values_list("queue", flat=True)):
            for is_copy in (False, True):
                query = f"vhost={self._vhost}&queue={queue}&safety_copies={is_copy}&page_size=500"
                for message in self._call("GET", f"brokers/{self._broker.pk}/inbox?{query}")["items"]:
                    yield queue, message

    def _run_jobs(self) -> None:
        for job in Job.objects.filter(state=JobState.QUEUED):
            before = self._count_collected()
            run_job_inline(job)
            if job.kind == "collect":
                collected = self._count_collected() - before
                self.reads["collect"] += bool(collected)
                self.reported["collect"] += collected
            elif job.state == JobState.FAILED:
                self._record_refusal(job.kind, job.detail)
            elif job.state == JobState.DONE:
                scan = self._call("GET", f"{self._queues}/{job.params['queue']}/scan")["scan"]
                self.reads["automatic scan" if job.params.get("automatic") else "scan"] += bool(scan["messages"])
                self.reported["scan"] += scan["archived"]

    def _count_collected(self) -> int:
        return sum(queue["collected"] or 0 for queue in self._call("GET", "automatic-scans/queues")["items"])

    def _call(self, method: str, path: str, *, read: str = "", **body: object) -> Any:
        """Call the API. Only a `read` may be refused, which returns None."""
        url = f"/api/v1/{path}"
        answer = self._client.generic(method, url, json.dumps(body), "application/json", REQUEST_URI=url)
        if read and answer.status_code in {409, 422, 503}:
            self._record_refusal(read, answer.json()["detail"])
            return None
        assert answer.status_code < 300, f"{method} {path}: {answer.status_code} {answer.text}"
        return answer.content and answer.json()

    def _record_refusal(self, read: str, reason: str) -> None:
        reason = re.sub(r"\w+\.dlq", "QUEUE", reason.replace(self._vhost, "VHOST"))
        self.refusals.add(f"{read}: {textwrap.shorten(reason, 160)}")
