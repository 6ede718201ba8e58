"""`warren load`: a small load test of a broker, with the flags of RabbitMQ's perf-test."""

from __future__ import annotations

import time
from dataclasses import fields
from typing import Any

from django.core.management.base import CommandError, CommandParser

from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import Worker
from brokers.probe.load.runs import LoadRun
from brokers.probe.load.settings import NUMBERS, Load
from brokers.probe.load.tally import LoadFigures
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting import load_tests
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables
from dashboard.queries.probe.load_words import announcement, warnings


class Command(WarrenCommand):
    """Runs the job in this process. Prints a line a second, and the total at the end."""

    help = (
        "Send messages through a temporary queue, and print throughput and latency. Other clients of the broker may "
        "slow down. The flags match RabbitMQ PerfTest."
    )
    _printed = 0

    def add_arguments(self, parser: CommandParser) -> None:
        add = parser.add_argument
        add("broker", help="the broker's name in Warren")
        add("--vhost", default="/", help="the vhost for the temporary queue")
        for name, number in NUMBERS.items():
            says = f"{number.label}. {number.hint} Default: %(default)s."
            add(*number.flags, dest=name, type=int, default=getattr(Load(), name), help=says)
        add("-a", "--autoack", dest="auto_ack", action="store_true", help="consume without acknowledgments")
        add("-f", "--flag", choices=["persistent"], help="publish persistent messages")
        add("-d", "--id", dest="label", default="", help="a label for this run")
        add("-u", "--queue", help="ignored: the test always declares its own queue")
        add("-qq", "--quorum-queue", action="store_true", help="use a quorum queue instead of a classic one")
        add(
            "--production",
            default="",
            metavar="NAME",
            help="the broker's name again, to confirm a test on a production broker",
        )

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        broker, worker = broker_named(options["broker"]), Worker()
        options |= {
            "persistent": bool(options["flag"]),
            "queue_type": "quorum" if options["quorum_queue"] else "classic",
        }
        load = Load(**{field.name: options[field.name] for field in fields(Load)})
        try:
            job = load_tests.start(by_command(), broker, load, options["production"], claim=worker.claim)
        except ActRefusedError as error:
            unconfirmed = broker.production and options["production"] != broker.name
            raise CommandError(f"{error} Add --production NAME." if unconfirmed else str(error)) from error
        try:
            self.stdout.write(f"Load test {LoadRun(job).number} (ID {job.pk}): {announcement(load)}")
            if options["queue"]:
                self.stdout.write("--queue is ignored: the test always declares its own queue.")
            # Ctrl-C must hit the sleep: in Python 3.11 a thread whose join is interrupted counts as ended.
            while not worker.join(0):
                time.sleep(0.25)
                self._print_seconds(job)
        except (KeyboardInterrupt, BrokenPipeError):
            self._stop(job)
            worker.join()
        self._print_end(job)

    def _stop(self, job: Job) -> None:
        try:
            load_tests.stop(by_command(), job)
        except ActRefusedError as error:
            self.stderr.write(str(error))

    def _print_seconds(self, job: Job) -> None:
        job.refresh_from_db()
        for second in LoadRun(job).seconds[self._printed :]:
            self._printed += 1
            self.stdout.write(f"{self._printed:>4} s  {_line(second, 1)}")
            self.stdout.flush()

    def _print_end(self, job: Job) -> None:
        self._print_seconds(job)
        run = LoadRun(job)
        if run.total:
            self.stdout.write(f" all    {_line(run.total, run.elapsed_s)}")
        for warning in warnings(run):
            self.stdout.write(warning)
        if job.state != JobState.DONE:
            raise CommandError(job.sentence or "The test was interrupted.")


def _line(figures: LoadFigures, seconds: int) -> str:
    latency = " / ".join("?" if ms is None else f"{ms:.1f}" for ms in (figures.p50_ms, figures.p95_ms, figures.p99_ms))
    nacked = f", {figures.nacked:,} nacked" if figures.nacked else ""
    return (
        f"sent {figures.sent / seconds:>8,.0f}/s{nacked}, received {figures.received / seconds:>8,.0f}/s, "
        f"latency {latency} ms (median / p95 / p99)"
    )
