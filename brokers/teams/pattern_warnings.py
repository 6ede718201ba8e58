"""Warns about a team's patterns that match nothing."""

from collections.abc import Iterable, Sequence
from difflib import get_close_matches

from brokers.core.units.patterns import explain_pattern_mistake
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, DELETED_WITH_MESSAGES, LOSS_CODES, PURGED
from brokers.findings.models import Occurrence, Source
from brokers.findings.silences.models import Silence
from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from brokers.teams.document import PatternDocument
from brokers.teams.expected import ExpectedDocument


def list_pattern_warnings(patterns: Iterable[PatternDocument], check: PatternCheck | None = None) -> list[str]:
    """Return a warning for each pattern that matches nothing. Show them only to users who can see every broker."""
    check = check or PatternCheck()
    warnings = (check.find_warning("queue", one.broker, one.vhost, one.selection) for one in patterns)
    return list(dict.fromkeys(filter(None, warnings)))


def list_expectation_warnings(patterns: Sequence[ExpectedDocument]) -> list[str]:
    """Return a warning for each pattern in the wrong syntax, and for each problem code that may be mistyped."""
    if not patterns:
        return []
    # Detectors don't register their codes, so an unknown code may still be valid.
    detected = Occurrence.objects.filter(broker__in=Broker.objects.all(), ended_ms=None).exclude(source=Source.ALERT)
    known = {code.value for code in Code} | {"unroutable", PURGED, DELETED_WITH_MESSAGES, *LOSS_CODES.values()}
    known |= set(detected.values_list("code", flat=True).distinct()) - {BACKLOG}
    known |= set(Silence.expectations.values_list("fault", flat=True).distinct())
    warnings = []
    for pattern in patterns:
        if pattern.problem not in known:
            hint = "".join(f" Did you mean {code}?" for code in get_close_matches(pattern.problem, known, n=1))
            warnings.append(f"No current problem has the code {pattern.problem}.{hint}")
        warnings += [
            f'"{glob}": {advice}' for glob in pattern.key if (advice := explain_pattern_mistake(glob, "entry"))
        ]
    return list(dict.fromkeys(warnings))
