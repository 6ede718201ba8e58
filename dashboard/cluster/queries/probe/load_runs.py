"""Loads and formats stored load tests for pages, the API and CSV export."""

import csv
import datetime as dt
import io
import math
from dataclasses import asdict, dataclass, fields

from django.http import Http404

from brokers.cluster.probe.load.runs import BrokerSample, LoadTestRun, list_load_test_jobs
from brokers.cluster.probe.load.tally import LoadFigures
from brokers.registry.models import Broker
from dashboard.cluster.queries.probe import load_formatting


@dataclass(frozen=True, slots=True)
class FormattedLoadRun:
    run: LoadTestRun
    at: dt.datetime
    outline: str
    settings: dict[str, str]
    results: dict[str, str]
    warnings: list[str]


def get_load_test_or_404(broker: Broker, run_id: int) -> LoadTestRun:
    """Return a load test, or raise Http404.

    A load test's metrics cover all vhosts, so the caller must check that the user can see the whole broker.
    """
    job = list_load_test_jobs(broker).filter(pk=run_id).first()
    if job is None:
        raise Http404("There is no such load test.")
    return LoadTestRun(job)


def format_load_test_run(run: LoadTestRun) -> FormattedLoadRun:
    return FormattedLoadRun(
        run,
        dt.datetime.fromtimestamp(run.job.created_ms / 1000, dt.UTC),
        load_formatting.summarize_load_test_settings(run.settings),
        load_formatting.format_load_test_settings(run.settings),
        load_formatting.format_load_test_results(run),
        load_formatting.list_load_test_warnings(run),
    )


def build_comparison_rows(runs: list[FormattedLoadRun]) -> list[tuple[str, list[str], bool]]:
    """Return (label, each test's value, differs) rows. `differs` is true for a setting whose values differ."""
    results = [(label, [run.results[label] for run in runs], False) for label in runs[0].results]
    settings = {label: [run.settings[label] for run in runs] for label in runs[0].settings}
    return results + [(label, values, len(set(values)) > 1) for label, values in settings.items()]


def export_load_test_as_csv(run: LoadTestRun) -> str:
    """Return a load test's results as CSV, with one row per second.

    Unknown values are left blank. The broker isn't polled every second, so only some rows have broker metrics.
    """
    polled = [field.name for field in fields(BrokerSample) if field.name != "second"]
    polls = {max(1, math.ceil(sample.second)): asdict(sample) for sample in run.broker_samples}
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(["second", *(field.name for field in fields(LoadFigures)), *(f"broker_{name}" for name in polled)])
    for second, figures in enumerate(run.metrics_by_second, 1):
        writer.writerow([second, *asdict(figures).values(), *(polls.get(second, {}).get(name) for name in polled)])
    return text.getvalue()
