"""Formats the results of rounds, and saves debugging data for failed rounds."""

import json
import sqlite3
from collections import defaultdict
from contextlib import closing
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from tests.soak.kills.count import Verdict
from tests.soak.kills.plan import Plan
from tests.soak.kills.round import Round
from tests.soak.kills.warren import Warren


@dataclass
class Result:
    """A finished round. `verdict` is None if the messages couldn't be counted."""

    version: str
    plan: Plan
    verdict: Verdict | None
    # Replays that did not end.
    stuck: int
    # What was killed, and how many messages had reached the target by then.
    moments: list[str]
    error: str = ""
    seconds: float = 0

    @property
    def right(self) -> bool:
        """Whether all replays finished, and no message was silently lost or duplicated."""
        return self.verdict is not None and self.verdict.right and not self.stuck


def format_round(result: Result) -> str:
    """Return a one-line summary of a round."""
    head = f"{'ok   ' if result.right else 'WRONG'} seed {result.plan.seed} on {result.version}, {result.seconds:.0f} s"
    if result.verdict is None:
        return f"{head}, killed {', '.join(result.moments)} [{result.plan}]: not counted\n{result.error}"
    count = result.verdict
    told = {
        "made": count.made,
        "target": count.target,
        "source": count.source,
        "archive": count.archive,
        "expired": count.expired,
        "in doubt": count.in_doubt,
        "recommendations followed": count.recommendations,
        "doubled and listed": len(count.listed),
        "forgotten by the broker": len(count.forgotten),
        "said to be missing": count.missing,
        "LOST": len(count.lost) + count.unsaid,
        "DOUBLED": len(count.doubled),
        "NOT ENDED": result.stuck,
    }
    return f"{head}, killed {', '.join(result.moments)} [{result.plan}]: " + ", ".join(
        f"{name} {n}" for name, n in told.items() if n
    )


def format_totals(results: list[Result]) -> str:
    """Return a Markdown table of totals by version and killed process."""
    rows: dict[tuple[str, str], list[Result]] = defaultdict(list)
    for result in results:
        rows[result.version, " and ".join(sorted({kill.what for kill in result.plan.kills}))].append(result)
    names = ["RabbitMQ", "killed", "rounds", "messages", "in doubt", "recommendations", "duplicated, listed"]
    names += ["lost by the broker", "lost", "duplicated, not listed", "not ended"]
    lines = [f"| {' | '.join(names)} |", "|" + "---|" * len(names)]
    for (version, killed), group in [*sorted(rows.items()), (("all", ""), results)]:
        count = sum((result.verdict for result in group if result.verdict), Verdict())
        lost = len(count.lost) + count.unsaid
        not_ended = sum(result.stuck + (result.verdict is None) for result in group)
        figures = [len(group), count.made, count.in_doubt, count.recommendations, len(count.listed)]
        figures += [len(count.forgotten) - count.unsaid, lost, len(count.doubled), not_ended]
        lines.append(f"| {version} | {killed} | {' | '.join(f'{figure:,}' for figure in figures)} |")
    return "\n".join(lines)


def save_failed_round(folder: Path, one: Round, result: Result, warren: Warren, data: Path) -> None:
    """Save a failed round's details, with Warren's log and database."""
    folder.mkdir(parents=True, exist_ok=True)
    told: dict[str, Any] = {"plan": asdict(one.plan), "vhost": one.vhost, "answers": one.answers, "error": result.error}
    told["cases"] = [
        {
            "queue": case.queues.dead,
            "replays": list(case.items.values()),
            "verdict": vars(case.verdict),
            "places": vars(case.places) if case.places else None,
            "ledgers": case.ledgers,
        }
        for case in one.cases
    ]
    (folder / "round.json").write_text(json.dumps(told, indent=1))
    (folder / "warren.log").write_text(warren.read_log())
    with (
        closing(sqlite3.connect(data / "warren.sqlite3")) as database,
        closing(sqlite3.connect(folder / "warren.sqlite3")) as copy,
    ):
        database.backup(copy)
