"""Formats benchmark results as a table, and saves them to results/latest.json."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from pathlib import Path

LATEST = Path(__file__).parents[1] / "results" / "latest.json"


@dataclass(frozen=True)
class Result:
    """A measured value and its baseline from the same run. A `ratio` below 1 means Warren costs less."""

    name: str
    value: float
    unit: str
    baseline: str
    baseline_value: float

    @property
    def ratio(self) -> float:
        return self.value / self.baseline_value if self.baseline_value else float("inf")


def load_results() -> list[Result]:
    """Read results/latest.json."""
    return [Result(*(row[field.name] for field in fields(Result))) for row in json.loads(LATEST.read_text())]


def save_results(results: Sequence[Result]) -> None:
    """Write results/latest.json."""
    rows = [{**asdict(result), "ratio": round(result.ratio, 4)} for result in results]
    LATEST.parent.mkdir(exist_ok=True)
    LATEST.write_text(json.dumps(rows, indent=2) + "\n")


def format_results(results: Sequence[Result]) -> str:
    """Format the results as a plain-text table."""
    rows = [("what", "value", "unit", "against", "value", "ratio")]
    rows += [
        (r.name, f"{r.value:.4g}", r.unit, r.baseline, f"{r.baseline_value:.4g}", f"{r.ratio:.3f}") for r in results
    ]
    widths = [max(len(row[column]) for row in rows) for column in range(6)]
    return "\n".join("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in rows)
