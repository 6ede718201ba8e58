"""Plays one scenario in its own vhost, and judges each of its replays."""

import json
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from brokers.topology.stored import unpack_topologies
from tests.soak.conservation.application import Application
from tests.soak.conservation.census import Stored, publish_marker, take_census
from tests.soak.conservation.judge import Judge
from tests.soak.conservation.network import Network
from tests.soak.conservation.scenario import SPARE, Scenario, Step, build_body
from tests.soak.conservation.topology import declare_topology, publish_messages
from tests.soak.kills.messages import count_ready
from tests.soak.kills.warren import ENDED, Warren
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

_WAIT_S = 180
# Dead-lettering is asynchronous, so a fault counts only if it lasts this long.
_SETTLE_S = 8
_WARNING_S = 60
# The length of a replay that is to be interrupted.
_PACED_S = 4


class ConservationError(AssertionError):
    """A replay broke one of the judge's rules."""


class Run:
    """The public methods are phases, in order. Without a kill, only `play_history` and `finish` apply."""

    def __init__(self, scenario: Scenario, broker: TestBroker, warren: Warren, network: Network) -> None:
        self.scenario = scenario
        self.totals: Counter[str] = Counter()
        self.error = ""
        self.vhost = ""
        self._broker = broker
        self._warren = warren
        self._network = network
        self._application = Application(scenario)
        self._stored: list[Stored] = []
        self._history: list[Step] = []
        self._job_ids: list[int] = []
        self._follows_kill = False
        self._already_sent: frozenset[Stored] = frozenset()
        self._unresolved: frozenset[int] = frozenset()

    def play_history(self) -> None:
        scenario = self.scenario
        self.vhost = self._broker.make_vhost(scenario.name)
        self._warren.grant_permissions(self._broker, self.vhost)
        with self._broker.connect(self.vhost) as connection:
            declare_topology(connection.channel(), scenario)
        self._connect()
        publish_messages(self._application.channel, scenario)
        self._application.drain()
        count = sum(one.copies * len(scenario.list_subscribers(number)) for number, one in enumerate(scenario.messages))
        self._consume_until(lambda: self.count_dead_letters() == count, "all messages are dead-lettered")
        self.totals["messages"] = count
        self._stored = self._take_census()
        for step in scenario.steps:
            self._replay(step)

    def prepare_kill(self) -> None:
        """Get the existing dead letters written to disk, so that no crash excuses their loss."""
        for dlq, queue_type in self.scenario.dlqs.items():
            if queue_type == "classic":
                publish_marker(self._application.channel, dlq)
        # A census removes the markers.
        self._take_census()
        self._follows_kill = True
        self._begin_step(self.scenario.kill.step)

    def approach_kill(self) -> None:
        kill = self.scenario.kill
        if kill.is_mid_replay:
            self._start_replay(rate=len(self._judge.list_deliverable()) / _PACED_S)
            wanted = len(self._judge.list_deliverable()) * kill.percent / 100
            self._consume_until(lambda: self._judge.activity.arrived.total() >= wanted, "the kill is due")
            self._network.stall(self.vhost, loses_publishes=kill.loses_publishes)
            self._consume_until(lambda: self._network.is_stalled(self.vhost), "a publish is unconfirmed")
        else:
            self._start_replay()
            self._wait_for_job()
        self._application.drain()

    def count_dead_letters(self) -> int:
        """Like any monitoring, this keeps a classic queue from going idle and writing its new messages to disk."""
        return sum(count_ready(self._channel, dlq) for dlq in self.scenario.dlqs)

    def require_kill_is_due(self) -> None:
        kill = self.scenario.kill
        if kill.is_mid_replay:
            assert self._read_job_state() == "running", "The replay stopped before the kill."
            assert self._network.is_stalled(self.vhost), "No publish is unconfirmed at the kill."
            self.totals[f"{kill.victim} killed mid-replay"] = 1
        else:
            self.totals[f"{kill.victim} killed after the replay"] = 1

    def inspect_restarted_broker(self) -> None:
        self._connect()
        self._application.drain()
        self._application.connection.sleep(0.5)
        self._judge.record_crash(self._take_census())

    def finish(self) -> None:
        """Finish an interrupted replay. Then send what a kill or a conflict may have left behind to a named queue."""
        if self.scenario.kill:
            self._end_step()
            self._already_sent = frozenset(self._judge.list_deliverable())
        suspects = [one for one in self._stored if self.scenario.kill or self.scenario.messages[one.number].inherits]
        for dlq, place in sorted({(one.dlq, one.place) for one in suspects if one.place != "copy"}, reverse=True):
            self._replay(Step(dlq, "queue", named_queue=SPARE, from_archive=place == "here"))
        self.totals["safety copies"] = sum(message.place == "copy" for message in self._stored)
        self._application.connection.close()
        self.clean()

    def clean(self) -> None:
        self._warren.end_watches(self.vhost)
        self._broker.delete_vhost(self.vhost)

    def _connect(self) -> None:
        self._application.connect(self._broker, self.vhost)
        self._channel = self._application.connection.channel()

    def _take_census(self) -> list[Stored]:
        """Count while Warren isn't reading, because its own peeks would hide messages."""
        with self._network.exclude_readers(self.vhost):
            return take_census(self._channel, self._warren, self.vhost, self.scenario.dlqs)

    def _replay(self, step: Step) -> None:
        if any(message.dlq == step.dlq for message in self._stored):
            self._begin_step(step)
            self._start_replay()
            self._end_step()

    def _begin_step(self, step: Step) -> None:
        self._warren.end_watches(self.vhost)
        self._history.append(step)
        self._job_ids = []
        if step.from_archive and any((one.dlq, one.place) == (step.dlq, "queue") for one in self._stored):
            self._archive(step.dlq)
        if step.deleted:
            self._consume_until(lambda: self._is_polled(step.deleted), "a poll has seen the queue")
        self._application.begin_step(step)
        self._judge = Judge(
            self.scenario,
            step,
            self._stored,
            self._application.activity,
            follows_kill=self._follows_kill,
            already_sent=self._already_sent,
            unresolved=self._unresolved,
        )

    def _is_polled(self, queue: str) -> bool:
        rows = self._warren.query_database("SELECT packed FROM topology_storedtopology WHERE vhost = ?", self.vhost)
        bindings = unpack_topologies(rows[0][0])[0].bindings if rows else ()
        keys = {one.routing_key for one in bindings if one.destination == queue}
        return keys.issuperset(self.scenario.get_service(queue).keys)

    def _archive(self, dlq: str) -> None:
        def has_same_messages() -> bool:
            self._stored = self._take_census()
            return Counter(message.copy for message in self._stored) == before

        before = Counter(message.copy for message in self._stored)
        path = f"brokers/{self._warren.broker_id}/queues/{self.vhost}/{dlq}/messages/take"
        self._warren.call_api("POST", path, json={"count": len(self._stored)})
        self._consume_until(has_same_messages, "archiving has kept each message once", _SETTLE_S)

    def _start_replay(self, **options: Any) -> None:
        step = self._judge.step
        options |= {"broker_id": self._warren.broker_id, "vhost": self.vhost, "queue": step.dlq}
        options |= {"inbox": step.from_archive, "often": True, "to_original_exchange": step.target == "origin"}
        # The steps replay to failing consumers and full queues on purpose. tests/soak/default_replay has the defaults.
        options |= {"keep_routing_key": step.keep_routing_key, "pause_on_failures": False, "max_backlog": None}
        if step.named_queue:
            options[f"to_{step.target}"] = step.named_queue
        self._start_job("replays", options)

    def _start_job(self, path: str, body: dict[str, Any]) -> None:
        self._job_ids.append(self._warren.call_api("POST", path, json=body, seconds=60)["id"])
        self.totals["replays"] += 1

    def _read_job_state(self) -> str:
        return self._warren.query_database("SELECT state FROM jobs_job WHERE id = ?", self._job_ids[-1])[0][0]

    def _wait_for_job(self) -> None:
        self._consume_until(lambda: self._read_job_state() in ENDED, "the replay ends")
        if self._read_job_state() != "done":
            raise self._build_error(["The job failed."])

    def _end_step(self) -> None:
        self._wait_for_job()
        if self._follows_kill:
            self._resolve_doubts(self._job_ids[0])
        # A message that was sent through a retry queue arrives a little later.
        self._application.connection.sleep(0.2)
        self._application.end_step()
        self._require_no_faults()
        judge = self._judge
        self._stored = judge.after
        self.totals["arrivals"] += judge.activity.arrived.total()
        self.totals["failed again"] += judge.activity.failed.total()
        self.totals["in doubt"] += judge.in_doubt.total()
        self.totals["lost by the broker, with a warning"] += judge.count_exempt().total()

    def _resolve_doubts(self, job_id: int) -> None:
        """Record the messages that Warren reports as in doubt, and follow its recommendations."""
        self._judge.in_doubt.update(self._list_doubts(job_id))
        for group in self._warren.call_api("GET", f"replays/{job_id}/doubts")["groups"]:
            self._start_job(f"replays/{job_id}/settle", {"again": group["again"], "lines": group["lines"]})
            self._wait_for_job()
        if self._judge.step.full:
            self._unresolved = frozenset(self._list_doubts(job_id))

    def _list_doubts(self, job_id: int) -> list[int]:
        lines = self._fetch_ledger(job_id)
        return [line["size"] - len(build_body(0)) for line in lines if line["outcome"] == "in_doubt"]

    def _require_no_faults(self) -> None:
        judge = self._judge
        began = time.monotonic()
        while True:
            judge.after = self._take_census()
            limit_s = _SETTLE_S
            if judge.count_exempt():
                [(counts,)] = self._warren.query_database("SELECT counts FROM jobs_job WHERE id = ?", self._job_ids[0])
                judge.has_warned = bool(json.loads(counts).get("possible_loss"))
                limit_s = _WARNING_S
            if not (faults := judge.list_faults()):
                return
            if time.monotonic() > began + limit_s:
                raise self._build_error(faults)
            self._application.connection.sleep(1)

    def _consume_until(self, is_done: Callable[[], bool], what: str, seconds: float = _WAIT_S) -> None:
        end = time.monotonic() + scale_timeout(seconds)
        while not is_done():
            if time.monotonic() > end:
                raise self._build_error([f"Not within {seconds} s: {what}."])
            self._application.connection.sleep(0.2)

    def _fetch_ledger(self, job_id: int) -> list[dict[str, Any]]:
        return self._warren.call_api("GET", f"replays/{job_id}/letters?page_size=500")["items"]

    def _build_error(self, faults: list[str]) -> ConservationError:
        scenario = self.scenario
        lines = [*faults, *scenario.services, f"{scenario.dlqs}, dead-letter key: {scenario.has_dead_letter_key}"]
        inherited = {number: one.inherits for number, one in enumerate(scenario.messages) if one.inherits}
        lines += [f"Inherited headers: {inherited}", *self._history]
        for job_id in self._job_ids:
            job = self._warren.call_api("GET", f"replays/{job_id}")
            lines.append(f"Replay {job_id} is {job['state']}: {job['sentence']}")
            numbers: dict[str, list[int]] = {}
            for line in self._fetch_ledger(job_id):
                outcome = "{outcome} {exchange!r} {routing_key!r} {note}".format_map(line)
                numbers.setdefault(outcome, []).append(line["size"] - len(build_body(0)))
            lines += [f"  {outcome} {found}" for outcome, found in numbers.items()]
        return ConservationError("\n  ".join(map(str, lines)))
