"""Runs workloads on a new RabbitMQ with a new Warren, and prints the scorecard. Exits with 1 on any miss."""

import argparse
import multiprocessing
import os
import shutil
import signal
import sys
import traceback
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass, field
from pathlib import Path

import django
from django.conf import settings

from tests.apps.scorecard.catalog import WORKLOADS
from tests.apps.scorecard.irregular_polls import list_false_claims
from tests.apps.scorecard.live import record, run_live
from tests.apps.scorecard.observer import Claim, Observer
from tests.apps.scorecard.recording import RECORDINGS, Recording, load_recording
from tests.apps.scorecard.report import Row, format_claims, format_report
from tests.apps.scorecard.scoring import list_unattributed, score_warren
from tests.apps.scorecard.thresholds import LIMITS, evaluate_thresholds
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.warren.dashboard_server import copy_migrated_database

_SUITES = sorted({workload.suite for workload in WORKLOADS.values()})


@dataclass
class _Outcome:
    """The result of one broker."""

    # The workloads that ran without an accident.
    completed: list[str]
    rows: list[Row] = field(default_factory=list)
    others: list[str] = field(default_factory=list)
    claims: list[Claim] = field(default_factory=list)
    false_claims: list[str] = field(default_factory=list)


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.apps.scorecard", description=__doc__)
    parser.add_argument("names", nargs="*", default=_SUITES, help=f"workloads, or {', '.join(_SUITES)}; default: all")
    parser.add_argument("--list", action="store_true", help="list the workloads, with their suites and teams")
    parser.add_argument("--version", choices=VERSIONS, default=VERSIONS[-1], help="the RabbitMQ version")
    parser.add_argument("--minutes", type=float, help="default: until the last incident's deadline, or 17")
    parser.add_argument("--output", type=Path, default=Path("var/scorecard"), help="default: %(default)s")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--record", action="store_true", help="replace the recordings with this run's")
    mode.add_argument("--record-only", action="store_true", help="like --record, without Warren or a score")
    mode.add_argument("--listener", action="store_true", help="add a management user and the event listener")
    mode.add_argument("--replay", action="store_true", help="play the recordings on a simulated clock")
    parser.add_argument("--recordings", type=Path, default=RECORDINGS, help="another folder, such as a run's output")
    parser.add_argument("--no-prometheus", action="store_true", help="give Warren only the management API")
    parser.add_argument("--pages", action="store_true", help="in a replay, also compare pages with Problems")
    parser.add_argument("--seed", type=int, help="in a replay, disturb the polls and list only false claims")
    options = parser.parse_args()
    if unknown := set(options.names) - {*WORKLOADS, *_SUITES}:
        parser.error(f"Unknown workload: {', '.join(sorted(unknown))}. See --list.")
    if (options.pages or options.seed) and not options.replay:
        parser.error("--pages and --seed require --replay.")
    if options.minutes is not None and not options.minutes > 0:
        parser.error("--minutes must be greater than 0.")
    options.brokers = {}
    for workload in WORKLOADS.values():
        if (workload.setup.is_production or workload.setup.needs_newest) and options.version != VERSIONS[-1]:
            continue
        if {workload.name, workload.suite} & set(options.names):
            broker = f"{options.version}-{workload.setup.name}"
            options.brokers.setdefault(broker, []).append(workload.name)
            if options.replay and not (options.recordings / f"{broker}.json.xz").exists():
                parser.error(f"{options.recordings} has no recording {broker}. Create one with --record.")
    if not options.brokers:
        parser.error(f"These workloads require RabbitMQ {VERSIONS[-1]}.")
    return options


def _replay(recording: Recording, seconds: float, options: argparse.Namespace) -> Observer:
    os.environ["DJANGO_SETTINGS_MODULE"] = "tests.settings"
    copy_migrated_database(Path(settings.DATABASES["default"]["NAME"]))
    django.setup()
    from tests.apps.scorecard.playback import play_recording  # noqa: PLC0415 - requires Django

    try:
        return play_recording(
            recording, seconds, prometheus=not options.no_prometheus, pages=options.pages, seed=options.seed
        )
    finally:
        shutil.rmtree(settings.WARREN_DATA_DIR)


def _score_broker(options: argparse.Namespace, broker: str) -> _Outcome:
    workloads, folder = [WORKLOADS[name] for name in options.brokers[broker]], options.output / broker
    seconds = max(one.needed_s for one in workloads)
    if options.minutes:
        # Only healthy workloads have anything to show after the last deadline.
        seconds = min(seconds, options.minutes * 60) if all(one.fault_s for one in workloads) else options.minutes * 60
    if options.replay:
        recording = load_recording(options.recordings / f"{broker}.json.xz")
        if not options.minutes and len(workloads) >= len(recording.workloads):
            seconds = recording.polls[-1]
        recording.polls = [at_s for at_s in recording.polls if at_s <= seconds]
        observer = _replay(recording, seconds, options)
        observer.save(folder)
    elif options.record_only:
        recording = record(options.version, workloads, seconds, folder)
        recording.save(options.recordings / f"{broker}.json.xz")
        return _Outcome(recording.workloads)
    else:
        recording, observer = run_live(
            options.version, workloads, seconds, folder, listener=options.listener, prometheus=not options.no_prometheus
        )
        recording.save((options.recordings if options.record else options.output) / f"{broker}.json.xz")
    workloads = [one for one in workloads if one.name in recording.workloads]
    false_claims = list_false_claims([WORKLOADS[name] for name in recording.workloads], observer)
    if options.seed is not None:
        return _Outcome(recording.workloads, false_claims=false_claims)
    alerts = [evaluate_thresholds(recording, limit) for limit in LIMITS]
    others = list_unattributed([WORKLOADS[name] for name in recording.workloads], observer)
    rows = [(score_warren(one, observer), alerts) for one in workloads]
    return _Outcome(recording.workloads, rows, others, observer.claims, false_claims)


def _score_brokers(options: argparse.Namespace) -> list[_Outcome]:
    """Score each broker in its own process. A run that fails is logged and left out."""
    # The child processes inherit this handler, so they stop what they started.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ProcessPoolExecutor(len(options.brokers), multiprocessing.get_context("fork"), os.setsid) as pool:
        futures = [pool.submit(_score_broker, options, broker) for broker in options.brokers]
        try:
            for future in as_completed(futures):
                if error := future.exception():
                    traceback.print_exception(error)
            return [future.result() for future in futures if not future.exception()]
        except BaseException:
            for child in multiprocessing.active_children():
                child.terminate()
            raise


def main() -> int:
    options = _parse_arguments()
    if options.list:
        for one in WORKLOADS.values():
            print(f"{one.name:<40}{one.suite:<12}{one.team}")
        return 0
    print(f"Writing notifications, problems and a timeline to {options.output}.", file=sys.stderr)
    results = _score_brokers(options)
    rows = [row for result in results for row in result.rows]
    others = [line for result in results for line in result.others]
    claims = [claim for result in results for claim in result.claims]
    selected = {name for names in options.brokers.values() for name in names}
    if rows:
        print(f"RabbitMQ {options.version}, {'replayed' if options.replay else 'live'}\n\n{format_report(rows)}")
    if claims:
        print(f"\n{format_claims(claims)}")
    if others:
        print("\nAbout no single workload:\n", *(f"- {line}" for line in others), sep="\n")
    if false_claims := [line for result in results for line in result.false_claims]:
        print("\nFalse claims:\n", *(f"- {line}" for line in false_claims), sep="\n")
    if missing := selected - {name for result in results for name in result.completed}:
        print(f"\nIncomplete. These failed to run, or are not in the recording: {', '.join(sorted(missing))}")
        return 1
    is_noisy = bool(others) and not options.replay and not any(score.workload.fault_s for score, _ in rows)
    is_contradicted = bool(false_claims) or any(claim.is_contradicted for claim in claims)
    return int(is_noisy or is_contradicted or not all(score.passed for score, _ in rows))


if __name__ == "__main__":
    sys.exit(main())
