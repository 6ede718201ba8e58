"""Reads system problems, which are Warren's own faults."""

from brokers.findings.models import SystemProblem


def list_system_problems() -> list[SystemProblem]:
    """Return the open system problems, critical ones first. This doesn't check permissions."""
    return list(SystemProblem.objects.filter(ended_ms=None, pending=False).order_by("severity", "pk"))
