"""Finds the queries that read more rows on the aged installation, in every page, task and due check."""

import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from benchmarks.storage.aged.pair import Pair

# The reasons why work may grow. Each expression is searched in "module.function: step".
_EXPECTED = {
    "Reads a fixed period that is longer than a week": (
        r"\.(find_recent_steps_that_reduced_access|find_access_problems|list_recent_grants):",
        r"\.(read_coverage|load_queue_owners|_load_access_changes|iter_revert_findings):",
    ),
    "Reads the list of history windows, about 600 per broker": (r"\.(fetch_index_rows|_fetch_versions):",),
    "Summarizes recorded usage, which has a row limit": (r"\.(read_activity_per_user_and_vhost|load_queue_facts):",),
    "An hourly cleanup of a table with a row limit": (r"\.(_prune_history|delete_old_changes|delete_old_usage):",),
    "Rechecks the failure groups that are kept for their history": (r"\.delete_old_scans:",),
    "A new failure group is compared once with its queue's past groups": (r"\._load_past_groups:",),
    "The API returns an exact total": (r"request /api/v1/(audit|annotations|replays|brokers/1/probe) ",),
}
# A query grows if it reads twice as many rows, and at least this share of a table's rows more.
_SHARE = 0.05


class Growth(NamedTuple):
    aged_rows: int
    week_rows: int
    step: str
    plan: str


def check_plans(pair: Pair, database: str, records: int, only: str) -> list[str]:
    """Print the functions whose queries grow. Return the unexpected ones, and the pages that failed."""
    worst: dict[tuple[str, str], Growth] = {}
    statuses: Counter[int] = Counter()
    failures = []
    for call in _iter_calls(pair, records, only):
        step = " ".join(map(str, call))
        (_, week), (status, aged) = pair.call("measure_queries", *call)
        if status:
            statuses[status] += 1
        if status == 500:
            failures.append(step)
        for caller, (rows, plan) in aged.items():
            growth = Growth(rows, week.get(caller, (0, ""))[0], step, plan)
            if rows > 2 * growth.week_rows + _SHARE * records:
                key = _find_reason(f"{caller}: {step}"), caller
                worst[key] = max(growth, worst.get(key, growth))
    print(f"{database}: responses by status: {dict(sorted(statuses.items()))}")
    for (reason, caller), growth in sorted(worst.items()):
        print(f"\n{caller}: {growth.week_rows:,} → {growth.aged_rows:,} rows in {growth.step}")
        print(f"Expected: {reason}" if reason else growth.plan, flush=True)
    return [*failures, *(caller for reason, caller in worst if not reason)]


def _find_reason(text: str) -> str:
    return next((reason for reason, patterns in _EXPECTED.items() if re.search("|".join(patterns), text)), "")


def _iter_calls(pair: Pair, records: int, only: str) -> Iterator[tuple[object, ...]]:
    is_selected = re.compile(only).search
    tasks, _ = pair.call("list_tasks")
    # Long enough for an alert to fire and be delivered.
    for number in range(24):
        pair.advance()
        yield "poll", 1
        if number % 10 == 0:
            yield from (("read_definitions", broker_id) for broker_id in (1, 2))
            yield from (("run_task", name) for name in filter(is_selected, tasks))
    pair.call("start_review_and_trial")
    paths, _ = pair.call("list_pages", records)
    for path in filter(is_selected, paths):
        yield from (("request", path, username) for username in ("admin", "tenant"))
