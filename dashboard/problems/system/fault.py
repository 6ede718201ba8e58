"""What the self-check finds."""

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.core.text import formats

_MOST_NAMES = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """A current fault of Warren itself. The fields are those of `SystemProblem`."""

    subject: str
    name: str
    title: str
    detail: str
    advice: str
    error: str = ""
    severity: str = "warning"
    started_ms: int | None = None
    # How long the self-check must see the fault before it is a problem.
    delay_ms: int = 0


def format_names(names: Sequence[str]) -> str:
    """Return text such as `a, b, c and 2 more`."""
    text = ", ".join(map(formats.isolate_bidi_text, names[:_MOST_NAMES]))
    more = len(names) - _MOST_NAMES
    return f"{text} and {more:,} more" if more > 0 else text
