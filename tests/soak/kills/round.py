"""Runs one round: dead-letters messages, replays them, kills a process, follows Warren's advice, and counts."""

import random
import secrets
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from tests.soak.kills.consumer import TargetConsumer
from tests.soak.kills.count import (
    FoundCounts,
    PublishedMessage,
    ReportedOutcomes,
    Verdict,
    count_outcomes,
    reconcile_messages,
)
from tests.soak.kills.messages import (
    Queues,
    count_ready,
    create_dead_letters,
    drain_queue,
    fetch_queue_counts,
    parse_message_name,
)
from tests.soak.kills.plan import Kill, Plan, Replay
from tests.soak.kills.warren import ENDED, Warren
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.waiting import scale_timeout

# Time allowed for a replay to finish after the last kill.
_ENDS_S = 300


@dataclass
class Case:
    """One dead-letter queue in a round, with its messages and replays."""

    replay: Replay
    queues: Queues
    messages: list[PublishedMessage]
    consumer: TargetConsumer | None = None
    recommendations: int = 0
    ids: list[int] = field(default_factory=list)
    # The last state of each replay.
    items: dict[int, dict[str, Any]] = field(default_factory=dict)
    # Each ledger as it was before any of its messages in doubt were resolved.
    ledgers: dict[int, list[dict[str, str]]] = field(default_factory=dict)
    places: FoundCounts | None = None
    verdict: Verdict = field(default_factory=Verdict)


class Round:
    """A round on one broker and one Warren, which both run before and after it."""

    def __init__(self, plan: Plan, node: OwnBroker, broker: TestBroker, warren: Warren) -> None:
        self.plan, self._node, self.broker, self._warren = plan, node, broker, warren
        self.vhost = f"kills-{plan.seed}-{secrets.token_hex(3)}"
        self.cases: list[Case] = []
        # Response statuses of the concurrent peek and archive requests.
        self.answers: Counter[str] = Counter()
        self.stuck = 0
        self.moments: list[str] = []

    def run(self) -> Verdict:
        """Run the round and return its message counts. `broker` may have a new URL afterward."""
        plan = self.plan
        self.broker.api("PUT", f"vhosts/{self.vhost}", {})
        row = {"configure": ".*", "write": ".*", "read": ".*"}
        self.broker.api("PUT", f"permissions/{self.vhost}/{self.broker.username}", row)
        self._warren.grant_permissions(self.broker, self.vhost)
        for number, replay in enumerate(plan.replays):
            queues = Queues(number)
            messages = create_dead_letters(self.broker, self.vhost, queues, replay, plan.seed + number)
            consumer = TargetConsumer(self.broker, self.vhost, queues.target) if replay.has_consumer else None
            self.cases.append(Case(replay, queues, messages, consumer))
        time.sleep(plan.waited_s)
        over = threading.Event()
        somebody = threading.Thread(target=self._peek_and_archive, args=(over,), daemon=True)
        somebody.start()
        for case in self.cases:
            self._start_replay(case, case.replay.options)
        killed_at = ""
        for kill in plan.kills:
            self._wait_until_kill_is_due(kill)
            if kill.what == "broker":
                killed_at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
            self._kill_and_restart(kill)
        self._wait_for_end()
        over.set()
        somebody.join()
        for case in self.cases:
            # A broker killed after a replay finished can restore messages that were already replayed.
            late = any(item["ended_at"] and item["ended_at"] < killed_at for item in case.items.values())
            failed = any(item["state"] == "failed" for item in case.items.values())
            if plan.again or late or failed:
                self._start_replay(case, {})
        self._wait_for_end()
        total = Verdict()
        for case in self.cases:
            self._follow_recommendations(case)
            self._count_messages(case)
            total += case.verdict
        return total

    def clean(self) -> None:
        """Stop the consumers and remove the vhost."""
        for case in self.cases:
            if case.consumer:
                case.consumer.stop()
        self.broker.delete_vhost(self.vhost)

    def _start_replay(self, case: Case, options: dict[str, int]) -> None:
        place = {"broker_id": self._warren.broker_id, "vhost": self.vhost, "queue": case.queues.dead}
        target = {"to_queue": case.queues.target} if case.replay.to_queue else {}
        self._start_job(case, "replays", place | target | options)

    def _follow_recommendations(self, case: Case) -> None:
        """Resolve every message in doubt as Warren recommends, including those of the jobs that this starts."""
        while unread := [number for number in case.ids if number not in case.ledgers]:
            case.ledgers |= {number: self._warren.fetch_ledger(number) for number in unread}
            for number in unread:
                path = f"replays/{number}"
                for group in self._warren.call_api("GET", f"{path}/doubts")["groups"]:
                    self._start_job(case, f"{path}/settle", {"again": group["again"], "lines": group["lines"]})
                    case.recommendations += 1
                    self._wait_for_end()
                assert not self._warren.call_api("GET", f"{path}/doubts")["groups"], f"{path} is still in doubt."

    def _start_job(self, case: Case, path: str, body: dict[str, Any]) -> None:
        item = self._warren.call_api("POST", path, json=body)
        case.ids.append(item["id"])
        case.items[item["id"]] = item

    def _wait_until_kill_is_due(self, kill: Kill) -> None:
        """Wait until it is time for the kill, or all replays have finished."""
        case = self.cases[0]
        wanted = case.replay.expected if kill.progress is None else kill.progress * case.replay.expected
        end = time.monotonic() + (60 if kill.progress is not None else kill.delay_s)
        connection = self.broker.connect(self.vhost)
        channel = connection.channel()
        checked = 0.0

        def count_arrived() -> int:
            return count_ready(channel, case.queues.target) + (case.consumer.count if case.consumer else 0)

        while (there := count_arrived()) < wanted and time.monotonic() < end:
            if time.monotonic() > checked + 0.5:
                if self._advance_replays():
                    break
                checked = time.monotonic()
            time.sleep(0.01)
        self.moments.append(f"{kill.what} at {there}")
        connection.close()

    def _kill_and_restart(self, kill: Kill) -> None:
        if kill.what == "broker":
            self._node.kill()
            time.sleep(kill.down_s)
            self.broker = self._node.start()
        else:
            self._warren.kill(kill.what)
            time.sleep(kill.down_s)
            self._warren.start()

    def _advance_replays(self) -> bool:
        """Resume replays that are waiting after a canary, and return whether all have finished."""
        for case in self.cases:
            for number in case.ids:
                if case.items[number]["state"] not in ENDED:
                    case.items[number] = item = self._warren.call_api("GET", f"replays/{number}")
                    if item["state"] == "waiting":
                        self._warren.try_once("POST", f"replays/{number}/resume")
        return all(item["state"] in ENDED for case in self.cases for item in case.items.values())

    def _wait_for_end(self) -> None:
        end = time.monotonic() + scale_timeout(_ENDS_S)
        while not self._advance_replays():
            if time.monotonic() > end:
                for item in [item for case in self.cases for item in case.items.values() if item["state"] not in ENDED]:
                    self.stuck += 1
                    self._warren.try_once("POST", f"replays/{item['id']}/cancel")
                end = time.monotonic() + scale_timeout(_ENDS_S)
            time.sleep(0.3)

    def _peek_and_archive(self, over: threading.Event) -> None:
        """Peek at and archive messages at random until `over` is set."""
        chance = random.Random(self.plan.seed)
        while self.plan.peeks and not over.wait(chance.uniform(0.2, 1.5)):
            case = chance.choice(self.cases)
            queue = f"brokers/{self._warren.broker_id}/queues/{self.vhost}/{case.queues.dead}/messages"
            if self.plan.archives and chance.random() < 0.4:
                status = self._warren.try_once("POST", f"{queue}/take", json={"count": chance.randint(1, 100)})
                self.answers[f"take {status}"] += 1
            else:
                status = self._warren.try_once("GET", f"{queue}?count={chance.randint(1, 300)}")
                self.answers[f"peek {status}"] += 1

    def _count_messages(self, case: Case) -> None:
        consumed = case.consumer.stop() if case.consumer else Counter()
        names = case.queues.dead, case.queues.target, case.queues.expired
        source, target, expired = (drain_queue(self.broker, self.vhost, name) for name in names)
        target += consumed
        archive = Counter(
            parse_message_name(message["body"], message["headers"]["x-message"]["value"])
            for message in self._warren.iter_archived_messages(self.vhost, case.queues.dead)
        )
        if sum(found.total() for found in (source, target, archive, expired)) < case.replay.messages:
            # Another connection may still have had some messages unacked.
            time.sleep(6)
            for name, found in zip(names, (source, target, expired), strict=True):
                found.update(drain_queue(self.broker, self.vhost, name))
                held = fetch_queue_counts(self.broker, self.vhost, name)
                assert not held["messages_unacknowledged"], f"{name} can't be counted: {held}"
        case.places = FoundCounts(target, source, archive, expired)
        items = case.items.values()
        said = ReportedOutcomes(
            count_outcomes(case.messages, [line for ledger in case.ledgers.values() for line in ledger]),
            missing=sum(item["counts"]["missing"] + item["counts"]["in_doubt_gone"] for item in items),
            total=max(item["counts"]["total"] or 0 for item in items),
        )
        killed = any(kill.what == "broker" for kill in self.plan.kills)
        case.verdict = reconcile_messages(case.messages, case.places, said, broker_killed=killed)
        case.verdict.recommendations = case.recommendations
