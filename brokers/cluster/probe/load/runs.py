"""Stores load tests as jobs and reads back their settings and results."""

from dataclasses import asdict, dataclass

from django.db import transaction
from django.db.models import QuerySet

from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import LoadFigures
from brokers.core import clock, leases
from brokers.core.large_tables import match_unindexed
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import LEASE_MS
from brokers.registry.models import Broker

KIND = "load.run"
INTERRUPTED = "Warren stopped during the test. Load tests are not resumed."


@dataclass(frozen=True, slots=True)
class BrokerSample:
    """Broker-wide metrics from one poll during a load test. Unknown values are null."""

    second: float
    publish_rate: float | None = None
    deliver_rate: float | None = None
    ready: float | None = None
    unacked: float | None = None
    memory_used: float | None = None


@dataclass(frozen=True, slots=True)
class LoadTestRun:
    """A queued, running or finished load test."""

    job: Job

    @property
    def settings(self) -> LoadTestSettings:
        return LoadTestSettings(**{name: value for name, value in self.job.params.items() if name != "number"})

    @property
    def number(self) -> int:
        """The test's sequence number. Each broker's tests are numbered from 1."""
        return int(self.job.params["number"])

    @property
    def name(self) -> str:
        """The display name, such as `Load test 3: quorum`."""
        label = self.settings.label
        return f"Load test {self.number}{f': {label}' if label else ''}"

    @property
    def elapsed_s(self) -> int:
        """The number of seconds measured so far."""
        return int(self.job.counts.get("elapsed_s", 0))

    @property
    def total(self) -> LoadFigures | None:
        """The metrics for the whole test so far, or None during the first second."""
        return LoadFigures(**self.job.counts["total"]) if self.elapsed_s else None

    @property
    def blocked_reason(self) -> str:
        """The broker's reason for blocking a producer, or an empty string."""
        return str(self.job.counts.get("blocked", ""))

    @property
    def metrics_by_second(self) -> list[LoadFigures]:
        return [LoadFigures(**second) for second in self.job.progress.get("seconds", ())]

    @property
    def broker_samples(self) -> list[BrokerSample]:
        """The broker's own metrics during the test."""
        return [BrokerSample(**sample) for sample in self.job.progress.get("broker", ())]


def list_load_test_jobs(broker: Broker) -> QuerySet[Job]:
    """Return a broker's load test jobs, newest first."""
    return Job.objects.filter(match_unindexed("broker", broker.pk), kind=KIND).order_by("-pk")


@transaction.atomic
def enqueue_load_test(broker: Broker, load: LoadTestSettings, by_whom: str) -> Job:
    """Queue a load test. Raises BusyError if another load test on the broker has not finished."""
    # A killed `warren load` leaves its job running, and there may be no worker to end it.
    abandoned = list_load_test_jobs(broker).filter(
        leases.build_available_lease_filter(clock.now_ms(), LEASE_MS), state=JobState.RUNNING
    )
    for job in abandoned.select_for_update():
        jobs.end_job(job, JobState.FAILED, INTERRUPTED)
        job.claim = ""
        job.save()
    last = list_load_test_jobs(broker).defer("progress").first()
    params = asdict(load) | {"number": LoadTestRun(last).number + 1 if last else 1}
    title, source = f"Load test on {broker.name}", f"{KIND} {broker.pk}"
    return jobs.create_job(KIND, title=title, source=source, broker=broker, params=params, by_whom=by_whom)
