"""Compares a 400-day-old installation with a week-old one, on SQLite and PostgreSQL.

cost: the CPU time and memory of a poll, the ten main pages and a one-queue backtest. The goal is at most 1.25 times.
plans: the rows that every page, task and due check reads. Fails if a query grows with history without a listed reason.
"""

import argparse
import sys
import tempfile
from pathlib import Path

from benchmarks.storage.aged.cost import measure_cost
from benchmarks.storage.aged.pair import run_pair
from benchmarks.storage.aged.plans import check_plans
from benchmarks.support.results import Result, format_results

STEPS = ("cost", "plans")
DATABASES = ("sqlite", "postgresql")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    parser.add_argument("--databases", nargs="+", choices=DATABASES, default=DATABASES)
    parser.add_argument("--queues", type=int, default=1_000_000, help="deleted queues in 400 days")
    parser.add_argument("--records", type=int, default=100_000, help="rows of each kind of record")
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--only", default="", metavar="REGEX", help="check the plans of only these URLs and tasks")
    parser.add_argument("--folder", type=Path, help="keep the data here (4 GB), and reuse it in later runs")


def run(options: argparse.Namespace) -> list[Result]:
    results = []
    failures = []
    with tempfile.TemporaryDirectory(prefix="warren-aged-") as temporary:
        # As root, PostgreSQL runs as another user.
        Path(temporary).chmod(0o711)
        folder = (options.folder or Path(temporary)).resolve()
        for database in options.databases:
            for step in options.steps:
                with run_pair(folder, database, options.queues, options.records) as pair:
                    if step == "cost":
                        results += measure_cost(pair, database, options.rounds)
                    else:
                        failures += check_plans(pair, database, options.records, options.only)
    if failures:
        print(format_results(results))
        sys.exit(f"These failed, or grow with history: {', '.join(failures)}")
    return results
