"""The result of converting one Prometheus rule."""

from dataclasses import dataclass
from typing import Final

from brokers.alerts.rules.document import RuleDocument

# The last line of a converted rule's note. A later import may update only the rules that have it.
IMPORTED: Final = "Imported from Prometheus."


@dataclass(frozen=True, slots=True)
class Conversion:
    """A Prometheus rule with either its Warren `rules` and their `differences`, or the `reason` that it has none."""

    name: str
    line: int
    expr: str
    rules: tuple[RuleDocument, ...] = ()
    differences: tuple[str, ...] = ()
    reason: str = ""
    # A sentence that names the closest built-in rule.
    equivalent: str = ""
