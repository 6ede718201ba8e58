"""Load tests as they are stored: each is a job, with its settings, its totals and its seconds."""

from __future__ import annotations

from dataclasses import asdict, dataclass

from django.db import transaction
from django.db.models import QuerySet

from brokers import leases
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import LEASE_MS
from brokers.probe.load.settings import Load
from brokers.probe.load.tally import LoadFigures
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
class LoadRun:
    """A load test that waits, runs or has ended."""

    job: Job

    @property
    def load(self) -> Load:
        """Its settings."""
        return Load(**{name: value for name, value in self.job.params.items() if name != "number"})

    @property
    def number(self) -> int:
        """Its number on its broker, from 1. Runs of older versions keep the job ID by which they were known."""
        return int(self.job.params.get("number", self.job.pk))

    @property
    def name(self) -> str:
        """Its number and label: `Load test 3: quorum`."""
        label = self.load.label
        return f"Load test {self.number}{f': {label}' if label else ''}"

    @property
    def elapsed_s(self) -> int:
        """How many seconds were measured."""
        return int(self.job.counts.get("elapsed_s", 0))

    @property
    def total(self) -> LoadFigures | None:
        """The figures of all these seconds; None before the first."""
        return LoadFigures(**self.job.counts["total"]) if self.elapsed_s else None

    @property
    def blocked(self) -> str:
        """The broker's reason, if it blocked a producer."""
        return str(self.job.counts.get("blocked", ""))

    @property
    def seconds(self) -> list[LoadFigures]:
        """The figures of each second."""
        return [LoadFigures(**second) for second in self.job.progress.get("seconds", ())]

    @property
    def broker_samples(self) -> list[BrokerSample]:
        """The broker's own figures of that time."""
        return [BrokerSample(**sample) for sample in self.job.progress.get("broker", ())]


def jobs_of(broker: Broker) -> QuerySet[Job]:
    """Return the jobs of a broker's load tests, newest first."""
    return Job.objects.filter(kind=KIND, broker=broker).order_by("-pk")


@transaction.atomic
def queue(broker: Broker, load: Load, by_whom: str) -> Job:
    """Queue a load test. Raises BusyError while the broker has another."""
    # A killed `warren load` leaves its job running, and there may be no worker to end it.
    abandoned = jobs_of(broker).filter(leases.free(leases.now_ms(), LEASE_MS), state=JobState.RUNNING)
    for job in abandoned.select_for_update():
        jobs.end(job, JobState.FAILED, INTERRUPTED)
        job.claim = ""
        job.save()
    last = jobs_of(broker).defer("progress").first()
    params = asdict(load) | {"number": LoadRun(last).number + 1 if last else 1}
    title, source = f"Load test on {broker.name}", f"{KIND} {broker.pk}"
    return jobs.create(KIND, title=title, source=source, broker=broker, params=params, by_whom=by_whom)
