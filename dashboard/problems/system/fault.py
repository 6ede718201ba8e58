"""Builds the findings of the self-check."""

from collections.abc import Sequence
from functools import partial

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.findings.finding import Finding

build_fault = partial(Finding, severity=Severity.WARNING)


def format_names(names: Sequence[str]) -> str:
    """Return text such as `a, b, c and 2 more`."""
    return format_truncated_list([formats.isolate_bidi_text(name) for name in names[:3]], len(names))
