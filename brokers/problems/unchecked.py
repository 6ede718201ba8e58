"""Decides which problems have an unknown state because a detector failed. They must not be resolved."""

from __future__ import annotations

from collections.abc import Collection

from brokers.health.detectors import DETECTED_CODES, Detector
from brokers.problems.faults import ProblemIdentity, get_problem_code_for_health_check


class UncheckedProblems:
    """The problems that a broker's failed detectors would report. False if there are none."""

    def __init__(self, failed: Collection[Detector]) -> None:
        self.includes_alerts = Detector.ALERT_LIST in failed or Detector.PROBLEM_LIST in failed
        self._includes_all = any(detector not in DETECTED_CODES for detector in failed)
        checks = (check for detector in failed for check in DETECTED_CODES.get(detector, ()))
        self._codes = {get_problem_code_for_health_check(check) for check in checks}

    def __bool__(self) -> bool:
        return self._includes_all or bool(self._codes)

    def includes_code(self, code: str) -> bool:
        return self._includes_all or code in self._codes

    def includes_key(self, key: str, broker_id: int, kind: str, vhost: str, name: str) -> bool:
        """Like `includes_code`, for a problem of which only the key and the object are known."""
        keys = (ProblemIdentity(broker_id, kind, vhost, name, code).key for code in self._codes)
        return self._includes_all or key in keys
