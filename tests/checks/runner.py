"""Runs stages, and reports on each of them even if an earlier one failed."""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from pathlib import Path
from xml.etree import ElementTree as ET

from tests.checks.stages import ROOT, Stage
from tests.support.installs.downloads import UNAVAILABLE, UnavailableError
from tests.support.rabbitmq.versions import install_rabbitmq, parse_version

BUDGET_MINUTES = 20
_CONCURRENT_STAGES = 3


@dataclass
class Result:
    """A stage's outcome. `releases` are the RabbitMQ releases that it ran on, such as `4.3.6`."""

    name: str
    status: str = "NOT RUN"
    seconds: float = 0
    counts: Counter[str] = field(default_factory=Counter)
    notes: list[str] = field(default_factory=list)
    releases: list[str] = field(default_factory=list)


def run_stages(stages: Sequence[Stage], reports: Path) -> bool:
    """Print a summary, and return whether every stage passed on all its versions. JUnit files go into `reports`."""
    reports.mkdir(parents=True, exist_ok=True)
    results, unavailable = [Result(stage.name) for stage in stages], {}
    started = time.monotonic()
    try:
        for concurrent, group in groupby(zip(stages, results, strict=True), lambda pair: pair[0].concurrent):
            with ThreadPoolExecutor(_CONCURRENT_STAGES if concurrent else 1) as pool:
                # An interrupt cancels the stages that haven't started.
                list(pool.map(lambda pair: _run_and_report(*pair, reports, unavailable), group))
    except KeyboardInterrupt:
        print("\nInterrupted.")
    _print_summary(results, unavailable, time.monotonic() - started)
    return all(result.status == "passed" for result in results)


def _run_and_report(stage: Stage, result: Result, reports: Path, unavailable: dict[str, str]) -> None:
    print(f"\n=== {stage.name}: {stage.description}", flush=True)
    started = time.monotonic()
    try:
        _run_stage(stage, result, reports / f"{stage.name}.xml", unavailable)
    except (OSError, ET.ParseError) as error:
        result.status = "FAILED"
        result.notes.append(f"{type(error).__name__}: {error}")
    result.seconds = time.monotonic() - started
    print(f"=== {stage.name}: {result.status} in {_format_time(result.seconds)}", flush=True)


def _run_command(stage: Stage, environment: dict[str, str], log: Path) -> int:
    """Return the exit status. A concurrent stage's output goes to `log`, and is printed in one piece."""
    run = partial(subprocess.run, stage.command, cwd=ROOT, env=environment, check=False)
    if not stage.concurrent:
        return run().returncode
    with log.open("wb") as output:
        code = run(stdout=output, stderr=output).returncode
    print(f"\n=== {stage.name}: output\n{log.read_text(errors='replace')}", end="", flush=True)
    return code


def _run_stage(stage: Stage, result: Result, report: Path, unavailable: dict[str, str]) -> None:
    report.unlink(missing_ok=True)
    releases = _install_versions(stage.versions, unavailable)
    if stage.versions and not releases:
        return
    environment = {
        **os.environ,
        **stage.environment,
        "WARREN_TEST_RABBITMQ": " ".join(releases),
        "PYTEST_ADDOPTS": shlex.quote(f"--junitxml={report}"),
    }
    code = _run_command(stage, environment, report.with_suffix(".log"))
    result.status = "FAILED" if code else "passed" if len(releases) == len(stage.versions) else "INCOMPLETE"
    if report.exists():
        _read_report(report, result)
    if result.counts["passed"]:
        result.releases = list(releases.values())
    elif not code and stage.has_tests:
        result.status = "NOT RUN"  # Every test was skipped.


def _install_versions(versions: Sequence[str], unavailable: dict[str, str]) -> dict[str, str]:
    """Return the release of each version that can be installed. Add the others to `unavailable`, with the reason."""
    releases = {}
    for version in versions:
        if version not in unavailable:
            try:
                releases[version] = install_rabbitmq(version).release
            except UnavailableError as error:
                unavailable[version] = str(error)
                print(f"RabbitMQ {version} is not available: {error}", flush=True)
    return releases


def _read_report(report: Path, result: Result) -> None:
    for case in ET.parse(report).iter("testcase"):
        tags = {child.tag for child in case}
        outcome = "failed" if tags & {"failure", "error"} else "skipped" if "skipped" in tags else "passed"
        result.counts[outcome] += 1
        if outcome == "failed":
            result.notes.append(f"{case.get('classname')} {case.get('name')}".strip())
        elif outcome == "skipped" and (reason := case.find("skipped").get("message", "")).startswith(UNAVAILABLE):
            result.notes.append(reason)
            if result.status == "passed":
                result.status = "INCOMPLETE"


def _print_summary(results: Sequence[Result], unavailable: dict[str, str], seconds: float) -> None:
    print("\n=== Summary")
    for result in results:
        line = f"{result.name:<14} {result.status:<10} {_format_time(result.seconds):>6}"
        warning = f" (over {BUDGET_MINUTES} minutes: split this stage)" if result.seconds > BUDGET_MINUTES * 60 else ""
        print(f"{line}  {_format_counts(result.counts)}{warning}")
        for note in dict.fromkeys(result.notes):
            print(f"    {note}")
    tested = sorted({release for result in results for release in result.releases}, key=parse_version)
    print(f"RabbitMQ tested: {', '.join(tested) or 'none'}")
    print(f"RabbitMQ not available: {', '.join(unavailable) or 'none'}")
    for version, reason in unavailable.items():
        print(f"    {version}: {reason}")
    print(f"Time: {_format_time(seconds)}")
    print(f"Total: {_format_counts(sum((result.counts for result in results), Counter()))}")


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in ("passed", "failed", "skipped"))


def _format_time(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))
