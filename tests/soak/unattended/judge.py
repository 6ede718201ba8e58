"""Judges a run from its files: `python -m tests.soak.unattended.judge FOLDER`."""

import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.soak.unattended.journal import Journal, Record

_EXPECTED_STARTS = {"supervisor": 1, "web": 1, "worker": 2, "jobs": 1}
# How much a process's median may grow from the third quarter of the run to the fourth.
_ALLOWED_GROWTH = {"memory_mb": 5, "threads": 2, "files": 5}
# The frozen worker interrupts the heartbeat, which is normally sent every minute.
_MAX_HEARTBEAT_GAP_S = 300


class Verdict(NamedTuple):
    passed: bool
    text: str

    def __str__(self) -> str:
        return f"{'ok    ' if self.passed else 'FAILED'} {self.text}"


def is_about(notification: Record, subject: str) -> bool:
    """Return whether a webhook payload is about a queue or a kind of problem."""
    return subject in {notification["rule"], *(entry["name"] for entry in notification["objects"])}


def judge_run(journal: Journal) -> Iterator[Verdict]:
    samples = journal.read("samples")
    duration_s = samples[-1]["at_s"]
    loads = [sample["load"] for sample in samples]
    queues = len(journal.read("queues"))
    yield Verdict(
        queues > duration_s / 10,
        f"{queues} temporary queues in {duration_s / 60:.0f} minutes; load {median(loads):g}, at most {max(loads):g}",
    )
    yield from judge_processes(samples)
    yield from judge_notifications(journal.read("incidents"), journal.read("notifications"))
    heartbeats = [record["at_s"] for record in journal.read("heartbeats")]
    gap_s = max(later - earlier for earlier, later in pairwise([0, *heartbeats, duration_s]))
    yield Verdict(gap_s <= _MAX_HEARTBEAT_GAP_S, f"{len(heartbeats)} heartbeats, at most {gap_s:.0f} s apart")
    statuses = [page["status"] for page in journal.read("pages")]
    yield Verdict({*statuses} == {200}, f"{len(statuses)} pages with the statuses {sorted({*statuses})}")
    frames = [socket["frames"] for socket in journal.read("sockets")]
    yield Verdict(min(frames, default=0) > 0, f"{sum(frames)} frames on {len(frames)} sockets")
    log = (journal.folder / "warren.log").read_text()
    restarts = [line for line in log.splitlines() if "Restarting " in line]
    yield Verdict(len(restarts) == 1, f"Logged restarts: {restarts}")
    yield Verdict("Traceback" not in log, f"{log.count('Traceback')} tracebacks in the log")
    for record in journal.read("errors"):
        yield Verdict(passed=False, text=record["error"])


def judge_processes(samples: list[Record]) -> Iterator[Verdict]:
    for name, expected_starts in _EXPECTED_STARTS.items():
        own = [sample for sample in samples if sample["process"] == name]
        starts = len({sample["pid"] for sample in own})
        yield Verdict(starts == expected_starts, f"{name} starts: {starts}")
        quarters = [own[len(own) * index // 4 : len(own) * (index + 1) // 4] for index in range(4)]
        for metric, allowed in _ALLOWED_GROWTH.items():
            levels = [median(sample[metric] for sample in quarter) for quarter in quarters]
            listed = ", ".join(f"{level:.0f}" for level in levels)
            yield Verdict(levels[3] - levels[2] <= allowed, f"{name} {metric} by quarter: {listed}")


def judge_notifications(incidents: list[Record], notifications: list[Record]) -> Iterator[Verdict]:
    for incident in incidents:
        own = [record for record in notifications if is_about(record, incident["subject"])]
        listed = ", ".join(f"{record['status']} after {record['at_s'] - incident['at_s']:.0f} s" for record in own)
        passed = [record["status"] for record in own] == ["firing", "resolved"] and own[0]["at_s"] > incident["at_s"]
        yield Verdict(passed, f"{incident['subject']}: {listed or 'no notification'}")
    others = [
        record["title"]
        for record in notifications
        if not any(is_about(record, incident["subject"]) for incident in incidents)
    ]
    yield Verdict(not others, f"Other notifications: {others}")


if __name__ == "__main__":
    print(*judge_run(Journal(Path(sys.argv[1]))), sep="\n")
