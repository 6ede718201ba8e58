"""Plays one scenario in its own vhost: fails its messages, replays them with no options, and finds each one."""

import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pika

from tests.soak.conservation.stored_content import UNDO, read_stored_content
from tests.soak.default_replay.application import Application
from tests.soak.default_replay.judge import Observed, list_faults
from tests.soak.default_replay.seeds import DLQ, WORK, Scenario
from tests.soak.default_replay.testbed import Testbed
from tests.soak.default_replay.topology import declare_topology, publish_message
from tests.soak.kills.messages import count_ready
from tests.support.messages.consumers import create_user, is_consumer_listed, run_consumer
from tests.support.waiting import scale_timeout, wait_until

# No more than the smallest length limit.
_FAILED_AT_ONCE = 4
_JOB_S = 80
# Longer than a retry, so that a late duplicate is counted.
_QUIET_S = 1.5
# Dead-lettering is asynchronous and Warren peeks, so a fault counts only if it lasts this long.
_SETTLE_S = 4


class Run:
    def __init__(self, testbed: Testbed, scenario: Scenario) -> None:
        self.totals = Counter[str]()
        self._testbed = testbed
        self._broker = testbed.broker
        self._warren = testbed.warren
        self._broker_id = testbed.get_broker_id(is_administrator=scenario.is_administrator)
        self._scenario = scenario
        self._observed = Observed()
        self._application = Application(scenario, self._observed)
        self._dead_letters: list[tuple[pika.BasicProperties, bytes]] = []

    def play(self) -> list[str]:
        """Return the faults, followed by Warren's account of the job."""
        with ExitStack() as stack:
            self._set_up(stack)
            self._fail_messages()
            if self._scenario.from_archive:
                path = f"brokers/{self._broker_id}/queues/{self._vhost}/{DLQ}/messages/take"
                self._warren.call_api("POST", path, json={"count": self._scenario.count}, seconds=20)
            if self._scenario.consumer.state == "stopped":
                self._replay(stack)
                self._outlast_ttl_and_expiry()
                self._start_consumer(stack)
            else:
                self._start_consumer(stack)
                self._replay(stack)
            faults = self._find_lasting_faults()
            account = self._record_totals()
            return [*faults, *account] if faults else []

    def _set_up(self, stack: ExitStack) -> None:
        self._vhost = stack.enter_context(self._testbed.create_vhost(f"seed{self._scenario.seed}"))
        self._user = stack.enter_context(create_user(self._broker, self._vhost, write=self._scenario.consumer.write))
        self._channel = stack.enter_context(self._broker.connect(self._vhost)).channel()
        self._channel.confirm_delivery()
        self._other_queues = declare_topology(self._broker, self._vhost, self._channel, self._scenario)

    def _fail_messages(self) -> None:
        scenario = self._scenario
        with self._user.connect(self._vhost) as connection:
            channel = connection.channel()
            for first in range(0, scenario.count, _FAILED_AT_ONCE):
                end = min(first + _FAILED_AT_ONCE, scenario.count)
                for number in range(first, end):
                    publish_message(self._channel, scenario, number)
                while self._application.dead_lettered < end:
                    delivery = wait_until(lambda: next(_get_messages(channel, WORK), None), 20, "a message arrives")
                    self._application.fail(channel, *delivery)
        self._wait_for_depth(DLQ, scenario.count)
        for number in range(scenario.count, scenario.total):
            publish_message(self._channel, scenario, number)
        self._wait_for_depth(WORK, scenario.target.backlog)
        if scenario.is_dlq_unbound:
            for key in ("order.*", WORK):
                self._channel.queue_unbind(DLQ, "errors", key)
        for queue in self._other_queues:
            self._observed.shared.update(int(body) for _, body in self._drain(queue))
        assert not self._observed.errors, f"The application fails without Warren: {self._observed.errors}"

    def _start_consumer(self, stack: ExitStack) -> None:
        consumer = self._scenario.consumer
        options = {"prefetch": consumer.prefetch, "auto_ack": consumer.auto_ack}
        stack.enter_context(run_consumer(self._user, self._vhost, WORK, self._application.handle, **options))

    def _replay(self, stack: ExitStack) -> None:
        assert _poll(self._has_statistics, 30), "The management API doesn't show the queue or its consumer."
        request = {"broker_id": self._broker_id, "vhost": self._vhost, "queue": DLQ}
        if self._scenario.from_archive:
            request["inbox"] = True
        self._job_id = self._warren.call_api("POST", "replays", json=request, seconds=0)["id"]
        stack.callback(self._warren.try_once, "POST", f"replays/{self._job_id}/cancel")
        _poll(lambda: self._read_job_state() not in {"queued", "running"}, _JOB_S + self._scenario.count / 2)
        self._observed.state = self._read_job_state()

    def _has_statistics(self) -> bool:
        if self._scenario.consumer.state != "stopped" and not is_consumer_listed(self._broker, self._vhost, WORK):
            return False
        return "messages" in self._broker.api("GET", f"queues/{self._vhost}/{WORK}")

    def _read_job_state(self) -> str:
        return self._warren.query_database("SELECT state FROM jobs_job WHERE id = ?", self._job_id)[0][0]

    def _outlast_ttl_and_expiry(self) -> None:
        """Keep the consumer stopped for longer than its queue keeps messages."""
        target = self._scenario.target
        if target.ttl_ms and count_ready(self._channel, WORK):
            time.sleep(target.ttl_ms / 1000 + 1)
        if target.expires_ms:
            # An expiring queue drops its messages as a purge does.
            self._channel.queue_purge(WORK)

    def _find_lasting_faults(self) -> list[str]:
        def has_no_faults() -> bool:
            self._wait_for_idle_consumer()
            self._take_census()
            return not list_faults(self._scenario, self._observed)

        self._wait_for_idle_consumer()
        _poll(has_no_faults, _SETTLE_S)
        return list_faults(self._scenario, self._observed)

    def _wait_for_idle_consumer(self) -> None:
        def is_idle() -> bool:
            is_quiet = time.monotonic() - self._application.last_delivery_at > _QUIET_S
            return is_quiet and not count_ready(self._channel, WORK)

        assert _poll(is_idle, 60), "The consumer doesn't finish."

    def _take_census(self) -> None:
        observed = self._observed
        self._dead_letters += self._drain(DLQ)
        stored = list(self._dead_letters)
        observed.undo_copies_without_expiry.clear()
        for content in read_stored_content(self._warren, self._vhost):
            if content.place == "copy":
                continue  # a safety copy doesn't stand in for its message
            if content.place != UNDO:
                stored.append((pika.BasicProperties().decode(content.properties), content.body))
            elif content.expires_ms is None:
                observed.undo_copies_without_expiry.add(int(content.body))
        observed.unsent = Counter(int(body) for one, body in stored if "x-warren-replay" not in one.headers)
        observed.returned = Counter(int(body) for one, body in stored if "x-warren-replay" in one.headers)
        for queue in self._other_queues:
            observed.copies[queue] += len(self._drain(queue))

    def _record_totals(self) -> list[str]:
        """Count the outcomes, and return Warren's account of the job."""
        observed = self._observed
        job = self._warren.call_api("GET", f"replays/{self._job_id}")
        pages = [f"replays/{self._job_id}/letters?page_size=500&page={page}" for page in (1, 2)]
        lines = [line for page in pages for line in self._warren.call_api("GET", page)["items"]]
        missing = {number for number in range(self._scenario.total) if not observed.count_instances(number)}
        self.totals["Messages: all"] = self._scenario.total
        self.totals["Messages: handled"] = observed.handled.total()
        self.totals["Messages: not sent"] = observed.unsent.total()
        self.totals["Messages: dead-lettered again"] = observed.returned.total()
        self.totals["Messages: only an undo copy without expiry"] = len(missing & observed.undo_copies_without_expiry)
        self.totals["Seeds: sent completely"] = int(not observed.unsent)
        self.totals.update(f"Messages held: {_generalize(line['note'])}" for line in lines if line["outcome"] == "held")
        if observed.state == "paused":
            self.totals[f"Seeds paused: {_generalize(job['sentence'])}"] = 1
        outcomes = Counter("{outcome} {exchange!r} {routing_key!r} {note}".format_map(line) for line in lines)
        return [f"Warren: {job['state']}. {job['sentence']} {job['outcome_summary']}", f"Warren: {dict(outcomes)}"]

    def _drain(self, queue: str) -> list[tuple[pika.BasicProperties, bytes]]:
        return [(properties, body) for _, properties, body in _get_messages(self._channel, queue, auto_ack=True)]

    def _wait_for_depth(self, queue: str, depth: int) -> None:
        wait_until(lambda: count_ready(self._channel, queue) == depth, 20, f"{queue} has {depth} messages")


def _get_messages(channel, queue: str, *, auto_ack: bool = False) -> Iterator[tuple]:
    while (delivery := channel.basic_get(queue, auto_ack=auto_ack))[0]:
        yield delivery


def _poll(is_done: Callable[[], bool], seconds: float) -> bool:
    """Like `wait_until`, but asks rarely, because many runs wait at once, and returns False after the timeout."""
    end = time.monotonic() + scale_timeout(seconds)
    while not is_done():
        if time.monotonic() > end:
            return False
        time.sleep(1)
    return True


def _generalize(reason: str) -> str:
    """Return the first sentence, without the names and numbers that differ between seeds."""
    sentence = reason.partition(". ")[0]
    sentence = re.sub(r"watch-\w+", "USER", sentence)
    return re.sub(r"\d+", "N", sentence)
