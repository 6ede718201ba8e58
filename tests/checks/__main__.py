"""Runs the CI gate (.ci/run) or the release check (make release-check)."""

from __future__ import annotations

import argparse
import shutil
import sys
import time

from tests.checks.runner import BUDGET_MINUTES, run_stages
from tests.checks.stages import GATE, RELEASE, ROOT

SUITES = {"gate": GATE, "release": RELEASE}


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.checks", description=__doc__)
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("stages", nargs="*", default=[], metavar="STAGE", help="default: all stages")
    parser.add_argument("--list", action="store_true", help="list the stages instead of running them")
    arguments = parser.parse_intermixed_args(argv)
    stages = {stage.name: stage for stage in SUITES[arguments.suite]}
    if unknown := [name for name in arguments.stages if name not in stages]:
        parser.exit(2, f"Unknown stage: {', '.join(unknown)}. Choose from: {', '.join(stages)}.\n")
    selected = [stages[name] for name in arguments.stages or stages]
    if arguments.list:
        for stage in selected:
            versions = f"RabbitMQ {', '.join(stage.versions)}" if stage.versions else "No broker"
            print(f"{stage.name:<14} {versions:<19} {stage.description}")
        return 0
    if not shutil.which("micromamba"):
        print("Warning: stages that download RabbitMQ will fail. Install micromamba: https://mamba.readthedocs.io/")
    started = time.monotonic()
    passed = run_stages(selected, ROOT / "var" / "checks")
    if arguments.suite == "gate" and time.monotonic() - started > BUDGET_MINUTES * 60:
        print(f"Warning: the gate took over {BUDGET_MINUTES} minutes. Mark the most expensive tests as slow.")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
