"""Implements the `warren load` command, whose flags follow RabbitMQ's PerfTest."""

import sys
from argparse import Namespace
from dataclasses import asdict, fields

from brokers.cluster.probe.load.settings import LoadTestSettings
from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.output import CliError, Json, print_line


def run(client: Client, options: Namespace) -> int:
    path = f"/brokers/{client.find_broker_id(options.broker)}/load-tests"
    try:
        test = client.post(path, asdict(_read_settings(options)) | {"confirm": options.production})
    except ApiError as error:
        hint = " Add --production NAME." if "marked as production" in str(error) else ""
        raise CliError(f"{error}{hint}") from error
    path += f"/{test['id']}"
    printed: list[Json] = []
    try:
        print_line(f"Load test {test['number']} (ID {test['id']}): {test['description']}")
        if options.queue:
            print_line("--queue is ignored: the test always declares its own queue.")
        test = _print_results_until_finished(client, path, printed)
    except KeyboardInterrupt, BrokenPipeError:
        client.post(f"{path}/stop", {})
        test = _print_results_until_finished(client, path, printed)
    if test["total"]:
        print_line(f" all    {_format_result(test['total'], test['elapsed_s'])}")
    for warning in test["warnings"]:
        print_line(warning)
    if test["state"] != "done":
        raise CliError(test["sentence"] or "The test was interrupted.")
    return 0


def _read_settings(options: Namespace) -> LoadTestSettings:
    queue_type = "quorum" if options.quorum_queue else "classic"
    values: Json = vars(options) | {"persistent": bool(options.flag), "queue_type": queue_type}
    settings = LoadTestSettings(**{field.name: values[field.name] for field in fields(LoadTestSettings)})
    if errors := settings.get_validation_errors():
        raise CliError(" ".join(errors.values()))
    return settings


def _print_results_until_finished(client: Client, path: str, printed: list[Json]) -> Json:
    """Print the seconds that aren't in `printed` yet, and add them to it."""
    statuses = client.poll_job_status(path)
    while True:
        test = next(statuses)
        for second in test["seconds"][len(printed) :]:
            printed.append(second)
            print_line(f"{len(printed):>4} s  {_format_result(second, 1)}")
            sys.stdout.flush()
        if test["state"] not in {"queued", "running"}:
            return test


def _format_result(result: Json, seconds: int) -> str:
    percentiles = (result["p50_ms"], result["p95_ms"], result["p99_ms"])
    latency = " / ".join("?" if ms is None else f"{ms:.1f}" for ms in percentiles)
    nacked = f", {result['nacked']:,} nacked" if result["nacked"] else ""
    return (
        f"sent {result['sent'] / seconds:>8,.0f}/s{nacked}, received {result['received'] / seconds:>8,.0f}/s, "
        f"latency {latency} ms (median / p95 / p99)"
    )
