"""Stores each stage's result, and prints the table of all results."""

import json
import subprocess
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree as ET

from tests.support.installs.downloads import UNAVAILABLE
from tests.support.rabbitmq.versions import parse_version

UNCOMMITTED = "uncommitted"


@dataclass
class Result:
    """A stage's outcome. `releases` are the RabbitMQ releases that it ran on, such as `4.3.6`."""

    name: str
    status: str = "NOT RUN"
    started_at: float = 0
    seconds: float = 0
    counts: dict[str, int] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    releases: list[str] = field(default_factory=list)
    earlier_failures: int = 0

    @classmethod
    def load(cls, folder: Path, name: str) -> Result:
        file = folder / f"{name}.json"
        return cls(**json.loads(file.read_text())) if file.exists() else cls(name)

    def save(self, folder: Path) -> None:
        draft = folder / f"{self.name}.new"
        draft.write_text(json.dumps(vars(self), indent=2))
        draft.replace(folder / f"{self.name}.json")

    def read_junit_report(self, report: Path) -> None:
        self.counts = Counter()
        for case in ET.parse(report).iter("testcase"):
            tags = {child.tag for child in case}
            outcome = "failed" if tags & {"failure", "error"} else "skipped" if "skipped" in tags else "passed"
            self.counts[outcome] += 1
            if outcome == "failed":
                self.notes.append(f"{case.get('classname')} {case.get('name')}".strip())
            elif outcome == "skipped" and (reason := case.find("skipped").get("message", "")).startswith(UNAVAILABLE):
                self.notes.append(reason)


def find_commit(checkout: Path) -> str:
    """Return the commit that the files belong to, or UNCOMMITTED if they have changes or aren't in git."""
    if not (checkout / ".git").exists():
        return UNCOMMITTED
    git = ("git", "--no-optional-locks", "-C", checkout)
    status = subprocess.run([*git, "status", "--porcelain"], stdout=subprocess.PIPE, check=False)
    if status.returncode or status.stdout:
        return UNCOMMITTED
    return subprocess.check_output([*git, "rev-parse", "--short=12", "HEAD"], text=True).strip()


def measure_total_time(results: Sequence[Result]) -> float:
    """Return the seconds in which at least one stage was running."""
    total = end = 0.0
    for result in sorted(results, key=lambda result: result.started_at):
        start = max(end, result.started_at)
        end = max(end, result.started_at + result.seconds)
        total += end - start
    return total


def print_table(results: Sequence[Result], commit: str) -> None:
    print("\n=== Summary")
    width = max(len(result.name) for result in results)
    for result in results:
        counts = _format_counts(result.counts) if result.counts else ""
        print(f"{result.name:<{width}}  {result.status:<10} {format_time(result.seconds):>6}  {counts}".rstrip())
        if result.earlier_failures:
            print(f"    Earlier failures on this commit: {result.earlier_failures}")
        for note in dict.fromkeys(result.notes):
            print(f"    {note}")
    tested = sorted({release for result in results for release in result.releases}, key=parse_version)
    print(f"Commit: {commit}")
    print(f"RabbitMQ tested: {', '.join(tested) or 'none'}")
    print(f"Time: {format_time(measure_total_time(results))}")
    print(f"Total: {_format_counts(sum((Counter(result.counts) for result in results), Counter()))}")


def format_time(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def _format_counts(counts: dict[str, int]) -> str:
    return ", ".join(f"{counts.get(outcome, 0)} {outcome}" for outcome in ("passed", "failed", "skipped"))
