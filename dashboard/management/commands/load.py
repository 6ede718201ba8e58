"""`warren load`: a small load test of a broker, with the flags of RabbitMQ's perf-test."""

from dataclasses import fields
from typing import Any

from django.core.management.base import CommandError

from brokers.cluster.probe.load.runs import LoadTestRun
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import LoadFigures
from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import Worker
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.cluster.actions import load_tests
from dashboard.cluster.queries.probe.load_formatting import describe_planned_load_test, list_load_test_warnings
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import get_broker_by_name, use_database


class Command(WarrenCommand):
    """Runs a load test in this process, and prints the results every second and the totals at the end."""

    _printed = 0

    @use_database()
    def handle(self, *_args: Any, **options: Any) -> None:
        broker, worker = get_broker_by_name(options["broker"]), Worker()
        options |= {
            "persistent": bool(options["flag"]),
            "queue_type": "quorum" if options["quorum_queue"] else "classic",
        }
        load = LoadTestSettings(**{field.name: options[field.name] for field in fields(LoadTestSettings)})
        try:
            job = load_tests.start_load_test(
                get_command_line_actor(), broker, load, options["production"], claim=worker.claim_job
            )
        except ActionRefusedError as error:
            unconfirmed = broker.production and options["production"] != broker.name
            raise CommandError(f"{error} Add --production NAME." if unconfirmed else str(error)) from error
        try:
            self.stdout.write(f"Load test {LoadTestRun(job).number} (ID {job.pk}): {describe_planned_load_test(load)}")
            if options["queue"]:
                self.stdout.write("--queue is ignored: the test always declares its own queue.")
            while not worker.join(0.25):
                self._print_new_results(job)
        except KeyboardInterrupt, BrokenPipeError:
            self._stop_load_test(job)
            worker.join()
        self._print_summary(job)

    def _stop_load_test(self, job: Job) -> None:
        try:
            load_tests.stop_load_test(get_command_line_actor(), job)
        except ActionRefusedError as error:
            self.stderr.write(str(error))

    def _print_new_results(self, job: Job) -> None:
        job.refresh_from_db()
        for second in LoadTestRun(job).metrics_by_second[self._printed :]:
            self._printed += 1
            self.stdout.write(f"{self._printed:>4} s  {_format_result_line(second, 1)}")
            self.stdout.flush()

    def _print_summary(self, job: Job) -> None:
        self._print_new_results(job)
        run = LoadTestRun(job)
        if run.total:
            self.stdout.write(f" all    {_format_result_line(run.total, run.elapsed_s)}")
        for warning in list_load_test_warnings(run):
            self.stdout.write(warning)
        if job.state != JobState.DONE:
            raise CommandError(job.detail or "The test was interrupted.")


def _format_result_line(figures: LoadFigures, seconds: int) -> str:
    latency = " / ".join("?" if ms is None else f"{ms:.1f}" for ms in (figures.p50_ms, figures.p95_ms, figures.p99_ms))
    nacked = f", {figures.nacked:,} nacked" if figures.nacked else ""
    return (
        f"sent {figures.sent / seconds:>8,.0f}/s{nacked}, received {figures.received / seconds:>8,.0f}/s, "
        f"latency {latency} ms (median / p95 / p99)"
    )
