"""Finds the silences that can't be applied."""

from collections.abc import Iterator

from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.silences.periods import find_error, select_unended_silences
from brokers.findings.system import SystemKind


def iter_silence_faults(now_ms: int) -> Iterator[Finding]:
    for silence in select_unended_silences(now_ms):
        if error := find_error(silence):
            yield Finding(
                kind=SystemKind.SILENCE,
                code=str(silence.pk),
                label=f"Silence {silence.pk}",
                title=f"Silence {silence.pk} can’t be applied",
                detail=f"{error} Its reason is “{silence.reason}”.",
                advice="Delete it under Problems › Silenced, and create it again.",
                severity=Severity.WARNING,
            )
