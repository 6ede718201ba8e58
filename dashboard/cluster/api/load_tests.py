"""`/brokers/{broker_id}/load-tests`: starting, reading and stopping load tests."""

from dataclasses import asdict
from typing import Annotated, Any, Literal

from django.http import HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import ConfigDict, Field

from brokers.cluster.probe.load.runs import BrokerSample, LoadTestRun, list_load_test_jobs
from brokers.cluster.probe.load.settings import NUMBERS, LoadTestSettings
from brokers.cluster.probe.load.tally import LoadFigures
from brokers.jobs.worker import Worker
from dashboard.accounts.api.auth import CommandRequest, get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role, get_broker_or_404
from dashboard.accounts.rights import Role
from dashboard.cluster.actions import load_tests as acting
from dashboard.cluster.queries.probe.load_formatting import describe_planned_load_test, list_load_test_warnings
from dashboard.cluster.queries.probe.load_runs import get_load_test_or_404
from dashboard.core.api.quantities import Count, accept_text
from dashboard.core.api.schemas import Id, Moment, Page, PageQuery, Text, build_page, format_timestamp

router = Router(tags=["probe"])
_PATH = "/brokers/{broker_id}/load-tests"


def _build_number_field(name: str) -> Any:
    number = NUMBERS[name]
    return Field(
        getattr(LoadTestSettings(), name), strict=True, ge=number.least, le=number.most, description=number.hint
    )


class LoadSettings(Schema):
    """Load test settings."""

    vhost: Text = Field("/", min_length=1, max_length=255)
    queue_type: Literal["classic", "quorum"] = "classic"
    producers: Count = _build_number_field("producers")
    consumers: Count = _build_number_field("consumers")
    rate: Annotated[int, accept_text(NUMBERS["rate"].unit)] = _build_number_field("rate")
    size: Annotated[int, accept_text(NUMBERS["size"].unit)] = _build_number_field("size")
    window: Count = _build_number_field("window")
    prefetch: Count = _build_number_field("prefetch")
    seconds: Annotated[int, accept_text(NUMBERS["seconds"].unit)] = _build_number_field("seconds")
    persistent: bool = False
    auto_ack: bool = False
    label: Text = Field("", max_length=80)


class NewLoadTest(LoadSettings):
    """A load test to start."""

    model_config = ConfigDict(extra="forbid")

    confirm: Text = Field("", description="The broker's name, if it is marked as production.")


class LoadTest(Schema):
    """A load test with its settings and results.

    `total` summarizes the run so far, and is null during the first second.
    """

    id: int
    number: int = Field(description="Each broker's tests are numbered from 1.")
    description: str
    created_at: Moment
    by: str
    state: str
    sentence: str
    warnings: list[str]
    settings: LoadSettings
    elapsed_s: int
    total: LoadFigures | None


class LoadTestFull(LoadTest):
    """A load test with per-second results and the broker's metrics for the same period."""

    seconds: list[LoadFigures]
    broker_samples: list[BrokerSample]


@router.post(_PATH, operation_id="start_load_test", response={201: LoadTest}, summary="Start a load test")
def start_load_test(request: HttpRequest, broker_id: Id, body: NewLoadTest) -> Status[dict[str, Any]]:
    """Start a load test, which sends messages through a temporary queue.

    The test can slow down the broker's other clients. Requires the administrator role on the broker.
    """
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    load = LoadTestSettings(**body.model_dump(exclude={"confirm"}))
    # A local command may have no worker, so it runs the test in its own process.
    claim = Worker().claim_job if isinstance(request, CommandRequest) else None
    job = acting.start_load_test(get_api_actor(request), broker, load, body.confirm, claim=claim)
    return Status(201, _serialize_load_test(LoadTestRun(job)))


@router.get(_PATH, operation_id="list_load_tests", response=Page[LoadTest], summary="List load tests")
def list_load_tests(request: HttpRequest, broker_id: Id, query: Query[PageQuery]) -> dict[str, Any]:
    """List a broker's load tests, newest first. Requires the viewer role on the whole broker."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.VIEWER)
    jobs = list(list_load_test_jobs(broker).defer("progress"))
    items = [_serialize_load_test(LoadTestRun(job)) for job in jobs[query.page_slice]]
    return build_page(request, query, items, len(jobs))


@router.get(_PATH + "/{run_id}", operation_id="get_load_test", response=LoadTestFull, summary="Get a load test")
def get_load_test(request: HttpRequest, broker_id: Id, run_id: Id) -> dict[str, Any]:
    """Return a load test with its per-second results so far. Requires the viewer role on the whole broker."""
    run = get_load_test_or_404(get_broker_and_require_role(get_api_rights(request), broker_id, Role.VIEWER), run_id)
    return {**_serialize_load_test(run), "seconds": run.metrics_by_second, "broker_samples": run.broker_samples}


@router.post(_PATH + "/{run_id}/stop", operation_id="stop_load_test", response=LoadTest, summary="Stop a load test")
def stop_load_test(request: HttpRequest, broker_id: Id, run_id: Id) -> dict[str, Any]:
    """Stop a running load test. It finishes its current one-second interval, and its results are kept.

    Requires the administrator role on the broker.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.VIEWER)
    acting.stop_load_test(get_api_actor(request), get_load_test_or_404(broker, run_id).job)
    return _serialize_load_test(get_load_test_or_404(broker, run_id))


def _serialize_load_test(run: LoadTestRun) -> dict[str, Any]:
    return {
        "id": run.job.pk,
        "number": run.number,
        "description": describe_planned_load_test(run.settings),
        "created_at": format_timestamp(run.job.created_ms),
        "by": run.job.by_whom,
        "state": run.job.state,
        "sentence": run.job.detail,
        "warnings": list_load_test_warnings(run),
        "settings": asdict(run.settings),
        "elapsed_s": run.elapsed_s,
        "total": run.total,
    }
