"""A simulated broker that a user operates through the API, with the truth about each fault. Webhooks are real."""

import datetime as dt
from collections import defaultdict
from typing import NamedTuple

from brokers.alerts.models import Channel
from brokers.core.by_broker import clear_broker_caches
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.metrics import Kind
from brokers.notifications.delivery import send_due_notifications
from dashboard.accounts.models import Role
from tests.alerts.receivers import status
from tests.alerts.rows import make_webhook
from tests.problems.cluster import Cluster
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user

QUEUES = ("orders.a", "mail.a")
CHANNELS = ("ops", "pay", "ship")
DETECTED = "No consumers"
POLL_S = 30


class Transition(NamedTuple):
    """A fault began or ended at `at_ms`, which Warren can first see at `polled_ms`."""

    holds: bool
    at_ms: int
    polled_ms: int
    is_edit: bool


class Received(NamedTuple):
    """One object of a payload."""

    channel: str
    status: str
    # The rule's name or the detected title, and the queue.
    subject: tuple[str, str]
    alert: int
    severity: str
    at_ms: int
    fired_ms: int
    ended_ms: int | None
    problem: str
    link: str
    objects: int


def parse_ms(text):
    return text and round(dt.datetime.fromisoformat(text).timestamp() * 1000)


class Site(Cluster):
    def __init__(self, clock, receiver) -> None:
        super().__init__(clock, QUEUES)
        clock.freeze(clock.now_ms // 1000 * 1000 + 1000)
        clear_broker_caches()
        self.api = make_api_client(make_user("ada", Role.ADMINISTRATOR))
        self.depths, self.consumers = dict.fromkeys(QUEUES, 0), dict.fromkeys(QUEUES, 1)
        self.rules, self.owners, self.statuses = {}, {}, {}
        self.truth, self.received = defaultdict(list), []
        # The queue, start and end of each silence, by ID.
        self.silences = {}
        self._receiver, self._recovering = receiver, set()
        receiver.answer = self._receive
        for name in CHANNELS:
            make_webhook(name, f"http://127.0.0.1:{receiver.port}/{name}", fallback=name == "ops")
        # Whatever a new broker already has is only a question.
        self.wait(180, 60)

    def call(self, method, path, body=None):
        response = self.api.call(method, path, body)
        assert response.status_code < 300, response.content
        return response.json() if response.content else None

    def list_problems(self, query=""):
        return self.call("GET", f"/problems?recommendation=false&{query}")["items"]

    def list_faults(self) -> dict[tuple[str, str], str]:
        """Return the severity of each fault that exists now."""
        faults = {(DETECTED, queue): "warning" for queue in QUEUES if self.depths[queue] and not self.consumers[queue]}
        for name, rule in self.rules.items():
            for queue in QUEUES:
                if rule["enabled"] and self.depths[queue] > rule["above"] and queue not in rule["exclude"]:
                    faults[name, queue] = rule["severity"]
        return faults

    def note_changes(self, *, is_edit: bool) -> None:
        faults, now_ms = self.list_faults(), self.clock.now_ms
        for subject in {*faults, *self.truth}:
            history = self.truth[subject]
            if (subject in faults) != bool(history and history[-1].holds):
                history.append(Transition(subject in faults, now_ms, now_ms + POLL_S * 1000, is_edit))

    def wait(self, seconds: int, step: int = POLL_S) -> None:
        for _ in range(seconds // step):
            self.poll(step)
            for channel in Channel.objects.all():
                send_due_notifications(channel.pk)

    def set_queue(self, queue, depth, consumers) -> None:
        self.depths[queue], self.consumers[queue] = depth, consumers

    def save_rule(self, name, fields, is_file) -> None:
        rule = {"name": name, "measure": "ready", "notify_owners": True, **fields}
        if is_file:
            self.call("POST", "/alerts/rule-file/apply", [rule])
        elif name in self.rules:
            self.call("PUT", self._find_rule_path(name), rule)
        else:
            self.call("POST", "/alerts/rules", rule)
        self.rules[name] = fields

    def delete_rule(self, name) -> None:
        if self.rules.pop(name, None):
            self.call("DELETE", self._find_rule_path(name))

    def set_owner(self, queue, owner) -> None:
        self.owners[queue] = owner
        teams = [
            {"name": team, "notify": [team], "queues": [one for one in QUEUES if self.owners.get(one) == team]}
            for team in CHANNELS[1:]
        ]
        self.call("POST", "/team-file/apply", teams)

    def silence(self, queue, seconds) -> None:
        created = self.call("POST", "/alerts/silences", {"reason": "Known", "object": queue, "ends": f"now+{seconds}s"})
        self.silences[created["id"]] = queue, self.clock.now_ms, parse_ms(created["ends_at"])

    def end_silences(self) -> None:
        for pk, (queue, start_ms, end_ms) in self.silences.items():
            if end_ms > self.clock.now_ms:
                self.call("DELETE", f"/alerts/silences/{pk}")
                self.silences[pk] = queue, start_ms, self.clock.now_ms

    def set_status(self, channel, code) -> None:
        self.statuses[channel] = code

    def recover_after_request(self, channel) -> None:
        self._recovering.add(channel)

    def restart(self, seconds) -> None:
        clear_broker_caches()
        self.clock.advance(seconds)

    def build_objects(self, step):
        objects = super().build_objects(step)
        for queue in objects[Kind.QUEUE]:
            depth, consumers = self.depths[queue.name], self.consumers[queue.name]
            state = ConsumerState.OK if consumers else ConsumerState.STOPPED if depth else ConsumerState.IDLE
            queue.figures.update(ready=float(depth), consumers=float(consumers), consumer_state=float(state))
        return objects

    def _find_rule_path(self, name) -> str:
        [pk] = [rule["id"] for rule in self.call("GET", "/alerts/rules")["items"] if rule["name"] == name]
        return f"/alerts/rules/{pk}"

    def _receive(self, handler) -> None:
        channel, payload = handler.path[1:], self._receiver.requests[-1].json
        code = self.statuses.get(channel, 204)
        if channel in self._recovering:
            self._recovering.remove(channel)
            self.statuses.pop(channel, None)
        for one in payload["objects"] if code == 204 else ():
            times = map(parse_ms, (payload["at"], one["fired"], one.get("ended")))
            identity = (payload["rule"], one["name"]), one["alert"], one.get("severity") or payload["severity"]
            links = one["problem"], payload["link"], len(payload["objects"])
            self.received.append(Received(channel, payload["status"], *identity, *times, *links))
        status(code)(handler)
