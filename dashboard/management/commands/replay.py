"""`manage.py replay`: put a queue's dead letters back to work, wait until it is done, and print its counts as JSON."""

from __future__ import annotations

import json
import time
from typing import Any

import msgspec
from django.conf import settings
from django.core.management.base import CommandError, CommandParser

from brokers import leases
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.messages.unacked import describe_held
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting.replay_confirmation import preview_replay
from dashboard.acting.replay_request import ReplayRequest
from dashboard.acting.replays import replay, try_out
from dashboard.confirmations.contract import Consent, issue_token
from dashboard.data_folder import COMMAND
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables
from dashboard.queries.replays.dry_run import counted
from dashboard.supervisor.start_checks import running_at

COUNTS = ("sent", "in_doubt", "unroutable", "held", "left", "came_back", "to_inbox", "sent_before", "missing")
# Counts that need a person: the exit status is 0 only where all of them are 0.
_NEED_SOMEBODY = {
    "in_doubt": "in doubt: sent but not confirmed.",
    "unroutable": "not delivered: unroutable, or rejected by the broker.",
    "held": "held back: see the replay's page for the reasons.",
    "missing": "missing: removed from the queue after the replay started.",
}
# So long a replay may be queued before it counts as wanted by no worker; workers look twice a second.
NO_WORKER_AFTER_S = 7.0
_LOOK_S = 0.2
_INTERRUPTED = 130


class Command(WarrenCommand):
    """Counts go to stdout, sentences to stderr."""

    help = (
        "Replay the messages currently in a queue to their original exchange and routing key, to the queue they were "
        "dead-lettered from, or to a queue or exchange that you choose. Waits for the replay to finish and prints "
        "the counts as one JSON object. The exit status is 0 if every message was delivered."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("broker", help="the broker's name in Warren")
        parser.add_argument("vhost")
        parser.add_argument("queue")
        target = parser.add_mutually_exclusive_group()
        target.add_argument(
            "--to-own-queue", action="store_true", help="send each message only to the queue it was dead-lettered from"
        )
        target.add_argument("--to-queue", metavar="NAME", help="send all messages to this queue")
        target.add_argument("--to-exchange", metavar="NAME", help="send all messages to this exchange")
        parser.add_argument("--key", help="the routing key for --to-exchange (default: each message's own key)")
        parser.add_argument("--to-vhost", metavar="VHOST", help="the target vhost (default: the source vhost)")
        parser.add_argument("--to-broker", metavar="BROKER", help="the target broker (default: the source broker)")
        parser.add_argument("--first", type=int, metavar="N", help="only the first N messages")
        parser.add_argument("--rate", type=float, metavar="R", help="at most R messages per second")
        parser.add_argument(
            "--often", action="store_true", help="include messages that were already replayed 3 or more times"
        )
        parser.add_argument("--dry-run", action="store_true", help="only print the planned destinations, as JSON")
        parser.add_argument(
            "--confirmation",
            default="",
            metavar="TOKEN",
            help="the token from a dry run; replays at most the messages it counted, even if a target queue is full",
        )

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        """Start the replay and wait for it."""
        broker = broker_named(options["broker"])
        request = ReplayRequest(
            vhost=options["vhost"],
            queue=options["queue"],
            to_queue=options["to_queue"],
            to_exchange=options["to_exchange"],
            to_own_queue=options["to_own_queue"],
            key=options["key"],
            to_vhost=options["to_vhost"],
            to_broker=broker_named(options["to_broker"]) if options["to_broker"] is not None else None,
            first=options["first"],
            rate=options["rate"],
            often=options["often"],
        )
        if options["dry_run"]:
            self._try_out(broker, request)
            return
        try:
            job = replay(by_command(), broker, request, consent=Consent(options["confirmation"], unchecked=True))
        except (ActRefusedError, jobs.BusyError) as error:
            raise CommandError(str(error)) from error
        try:
            self.say(f"Replay {job.pk} on {broker.name}: {job.title}.")
            self._wait(job)
        except KeyboardInterrupt:
            self.say(f"\nReplay {job.pk} is still running. To cancel it, use {_page(job)}")
            raise SystemExit(_INTERRUPTED) from None
        self._report(job)

    def _try_out(self, broker: Broker, request: ReplayRequest) -> None:
        """Print what would happen. The exit status is 0 if every letter could go and none would push others out."""
        try:
            report = try_out(by_command(), broker, request)
        except ActRefusedError as error:
            raise CommandError(str(error)) from error
        token = issue_token(by_command(), preview_replay(broker, request, report))
        self.stdout.write(msgspec.json.encode({**msgspec.to_builtins(report), "confirmation": token}).decode())
        if report.why:
            self.say(report.why)
        if report.held_by_consumers:
            self.say(describe_held(report.held_by_consumers))
        for stay in report.stay:
            self.say(f"{formats.count(stay.count)} would stay: {stay.reason}")
        for twice in report.duplicates:
            self.say(
                f"{twice.queue} would get {counted(twice.count)} a second time. To avoid that, use --to-own-queue."
            )
        if report.lost_if_rejected:
            self.say(f"Messages that are rejected again will be lost: {report.lost_if_rejected}")
        for sentence in report.full:
            self.say(sentence)
        if report.why or report.stay or report.full:
            raise SystemExit(1)

    def _wait(self, job: Job) -> None:
        """Return when the job has ended, and say meanwhile what it waits for."""
        last_sentence, began = "", time.monotonic()
        while job.is_live:
            time.sleep(_LOOK_S)
            job.refresh_from_db()
            if not job.started_ms and time.monotonic() - began > NO_WORKER_AFTER_S and _nobody_looked_since(job):
                self._give_up(job)
            sentence = _waits_for(job)
            if sentence and sentence != last_sentence:
                self.say(sentence)
            last_sentence = sentence

    def _give_up(self, job: Job) -> None:
        if jobs.cancel(job.pk).is_live:
            # A worker has just taken it up, and will end it.
            return
        raise CommandError(
            f"No worker is running jobs, so replay {job.pk} was canceled. No messages were affected. Start Warren "
            f"with `{COMMAND} up`, then try again."
        )

    def _report(self, job: Job) -> None:
        counts = {name: job.counts.get(name, None if name == "left" else 0) for name in COUNTS}
        self.stdout.write(json.dumps(counts))
        if job.state != JobState.DONE:
            self.say(f"Replay {job.pk} {'failed' if job.state == JobState.FAILED else 'was canceled'}. {job.sentence}")
        needing = {name: words for name, words in _NEED_SOMEBODY.items() if counts[name]}
        for name, words in needing.items():
            self.say(f"{counted(counts[name])} {words}")
        if needing:
            self.say(f"See {_page(job)}")
        if needing or job.state != JobState.DONE:
            raise SystemExit(1)


def _nobody_looked_since(job: Job) -> bool:
    seen_ms = jobs.worker_seen()
    return seen_ms is None or seen_ms < job.created_ms


def _waits_for(job: Job) -> str:
    """Say why a replay doesn't move, empty where it does."""
    if job.state == JobState.PAUSED:
        return f"The replay is paused. To resume it, use {_page(job)}"
    if job.state == JobState.RUNNING and job.claimed_until_ms < leases.now_ms():
        return "The worker has stopped. The replay will continue when another worker picks it up."
    waits_for = job.progress.get("waits_for", "")
    return f"Waiting: {waits_for}" if waits_for else ""


def _page(job: Job) -> str:
    """Return the address of a replay's page; without the host where Warren doesn't run here."""
    return f"{running_at(settings.WARREN_DATA_DIR)}/replays/{job.pk}"
