"""`/brokers/{broker_id}/load-tests`: starting, reading and stopping load tests."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any, Literal

from django.http import HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import ConfigDict, Field

from brokers.probe.load.runs import BrokerSample, LoadRun, jobs_of
from brokers.probe.load.settings import NUMBERS, Load
from brokers.probe.load.tally import LoadFigures
from dashboard.accounts.guards import broker_for, broker_or_404
from dashboard.accounts.rights import Role
from dashboard.acting import load_tests as acting
from dashboard.api.auth import actor, rights
from dashboard.api.shapes import Id, Moment, Page, PageQuery, Text, moment, paged, refuse_unknown
from dashboard.queries.probe.load_runs import run_or_404
from dashboard.queries.probe.load_words import warnings

router = Router(tags=["probe"])
_PATH = "/brokers/{broker_id}/load-tests"


def _number(name: str) -> Any:
    number = NUMBERS[name]
    return Field(getattr(Load(), name), strict=True, ge=number.least, le=number.most, description=number.hint)


class LoadSettings(Schema):
    """Load test settings."""

    vhost: Text = Field("/", min_length=1, max_length=255)
    queue_type: Literal["classic", "quorum"] = "classic"
    producers: int = _number("producers")
    consumers: int = _number("consumers")
    rate: int = _number("rate")
    size: int = _number("size")
    window: int = _number("window")
    prefetch: int = _number("prefetch")
    seconds: int = _number("seconds")
    persistent: bool = False
    auto_ack: bool = False
    label: Text = Field("", max_length=80)


class NewLoadTest(LoadSettings):
    """A load test to start."""

    model_config = ConfigDict(extra="forbid")

    confirm: Text = Field("", description="The broker's name, if it is marked as production.")


class LoadTest(Schema):
    """A load test. `total` covers `elapsed_s` seconds, and is null during the first second."""

    id: int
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


@router.post(_PATH, response={201: LoadTest}, summary="Start a load test")
def start_load_test(request: HttpRequest, broker_id: Id, body: NewLoadTest) -> Status[dict[str, Any]]:
    """Send messages through a temporary queue. This can slow down other clients.

    Requires the administrator role on the broker.
    """
    refuse_unknown(request)
    broker = broker_or_404(rights(request), broker_id)
    job = acting.start(actor(request), broker, Load(**body.model_dump(exclude={"confirm"})), body.confirm)
    return Status(201, _summary(LoadRun(job)))


@router.get(_PATH, response=Page[LoadTest], summary="List load tests")
def list_load_tests(request: HttpRequest, broker_id: Id, query: Query[PageQuery]) -> dict[str, Any]:
    """List a broker's load tests, newest first. Requires the viewer role on the whole broker."""
    refuse_unknown(request, PageQuery)
    jobs = list(jobs_of(broker_for(rights(request), broker_id, Role.VIEWER)).defer("progress"))
    return paged(request, query, [_summary(LoadRun(job)) for job in jobs[query.span]], len(jobs))


@router.get(_PATH + "/{run_id}", response=LoadTestFull, summary="Get a load test")
def get_load_test(request: HttpRequest, broker_id: Id, run_id: Id) -> dict[str, Any]:
    """Return a load test with its per-second results so far. Requires the viewer role on the whole broker."""
    refuse_unknown(request)
    run = run_or_404(broker_for(rights(request), broker_id, Role.VIEWER), run_id)
    return {**_summary(run), "seconds": run.seconds, "broker_samples": run.broker_samples}


@router.post(_PATH + "/{run_id}/stop", response=LoadTest, summary="Stop a load test")
def stop_load_test(request: HttpRequest, broker_id: Id, run_id: Id) -> dict[str, Any]:
    """Stop a load test after the current second and keep its results. Requires the administrator role on the broker."""
    refuse_unknown(request)
    broker = broker_for(rights(request), broker_id, Role.VIEWER)
    acting.stop(actor(request), run_or_404(broker, run_id).job)
    return _summary(run_or_404(broker, run_id))


def _summary(run: LoadRun) -> dict[str, Any]:
    return {
        "id": run.job.pk,
        "created_at": moment(run.job.created_ms),
        "by": run.job.by_whom,
        "state": run.job.state,
        "sentence": run.job.sentence,
        "warnings": warnings(run),
        "settings": asdict(run.load),
        "elapsed_s": run.elapsed_s,
        "total": run.total,
    }
