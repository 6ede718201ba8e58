"""Runs the CI gate (.ci/run), the release check (make release-check) or the soak tests (make soak)."""

import argparse
import fcntl
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.checks.results import UNCOMMITTED, Result, find_commit, measure_total_time, print_table
from tests.checks.runner import run_stages
from tests.checks.stages import ROOT, SUITES, Stage

_BUDGET_MINUTES = {"gate": 20, "release": 150}
# Any other WARREN_TEST_ variable changes what is tested. Each stage sets RABBITMQ, which overrides BROKERS.
_MACHINE_SETTINGS = ("BROKERS", "CHROMIUM", "COMPOSE", "DEBIAN_MIRROR", "DOCKER", "RABBITMQ", "TIMEOUT_SCALE")


def main(argv: list[str] | None = None, suites: Mapping[str, Sequence[Stage]] = SUITES, checkout: Path = ROOT) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.checks", description=__doc__)
    parser.add_argument("suite", choices=suites)
    parser.add_argument("stages", nargs="*", default=[], metavar="STAGE", help="run these, even if they have a result")
    parser.add_argument("--skip", action="append", default=[], metavar="STAGE", help="leave out a stage")
    parser.add_argument("--list", action="store_true", help="list the stages instead of running them")
    arguments = parser.parse_intermixed_args(argv)
    stages = {stage.name: stage for stage in suites[arguments.suite]}
    if unknown := [name for name in (*arguments.stages, *arguments.skip) if name not in stages]:
        choices = "".join(f"  {suite}: {', '.join(sorted(one.name for one in suites[suite]))}\n" for suite in suites)
        parser.exit(2, f"Unknown {arguments.suite} stage: {', '.join(unknown)}. The stages of each suite:\n{choices}")
    selected = [stages[name] for name in dict.fromkeys(arguments.stages or stages) if name not in arguments.skip]
    if not selected:
        parser.exit(2, "All selected stages are skipped.\n")
    if arguments.list:
        _print_stages(selected)
        return 0
    results = _run_suite(arguments.suite, selected, checkout, resume=not arguments.stages)
    if len(selected) < len(stages):
        print(f"This table has {len(selected)} of {len(stages)} stages.")
    if (budget := _BUDGET_MINUTES.get(arguments.suite)) and measure_total_time(results) > budget * 60:
        print(f"Warning: the stages took longer than their budget of {budget} minutes.")
    return 0 if all(result.status == "passed" for result in results) else 1


def _print_stages(stages: Sequence[Stage]) -> None:
    rows = [("Stage", "RabbitMQ", "Checks")]
    for stage in stages:
        paths = ", ".join(str(Path("tests", path)) for path in stage.owned_paths)
        rows.append((stage.name, ", ".join(stage.versions) or "None", stage.description + (paths and f" ({paths})")))
    width = max(len(versions) for _, versions, _ in rows)
    for name, versions, description in rows:
        print(f"{name:<22}{versions:<{width}}  {description}")


def _run_suite(suite: str, stages: Sequence[Stage], checkout: Path, *, resume: bool) -> list[Result]:
    overrides = _list_overrides()
    commit = UNCOMMITTED if overrides else find_commit(checkout)
    folder = checkout / "var" / "checks" / suite / commit
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"Another run is writing to {folder}. Wait for it to finish.")
        print(f"Logs and results: {folder}")
        if suite == "gate" or commit == UNCOMMITTED:
            for file in folder.glob("*.json"):
                file.unlink()
        if suite != "gate" and commit == UNCOMMITTED:
            print(f"Because of {', '.join(overrides) or 'uncommitted files'}, this run isn't recorded for a commit.")
        # Running a failed stage again without being asked would hide a flaky test.
        done = [stage for stage in stages if resume and Result.load(folder, stage.name).status in {"passed", "FAILED"}]
        if done:
            print(f"{len(done)} of {len(stages)} stages already have a result. To run one again, name it in STAGES.")
        # The gate's results are never reused, so its files may change while it runs.
        run_stages(
            [stage for stage in stages if stage not in done],
            checkout,
            UNCOMMITTED if suite == "gate" else commit,
            folder,
        )
    results = [Result.load(folder, stage.name) for stage in stages]
    print_table(results, commit)
    return results


def _list_overrides() -> list[str]:
    names = {name for name in os.environ if name.startswith("WARREN_TEST_")}
    return sorted(names - {f"WARREN_TEST_{name}" for name in _MACHINE_SETTINGS})


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main())
