"""Enforces the checks for `prepare`, `up` and `run`."""

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace

from django.db import connections

from brokers.core import clock
from dashboard.install.checks.registry import CHECKS, Check, Stage, run_checks
from dashboard.install.supervisor.start_checks import CannotStartError

logger = logging.getLogger(__name__)

BEFORE_MIGRATING = tuple(check for check in CHECKS if not check.needs_tables)
AFTER_MIGRATING = tuple(check for check in CHECKS if check.needs_tables)
_RETRY_S = 2.0
_REPEAT_LOG_S = 60.0


def relax_check(checks: Sequence[Check], name: str) -> list[Check]:
    """Return the checks, with the named one changed to warn instead of fail."""
    return [
        replace(check, fails=Stage.NONE, warns=check.warns | check.fails) if check.name == name else check
        for check in checks
    ]


def enforce_checks(
    stage: Stage,
    checks: Sequence[Check] = CHECKS,
    *,
    wait_s: float = 0,
    on_wait: Callable[[str], object] | None = None,
) -> None:
    """Log each warning once, and raise CannotStartError if a required check fails.

    Transient failures are retried for up to `wait_s` seconds. `on_wait` receives their message before each retry.
    """
    deadline, log_at = clock.monotonic() + wait_s, clock.monotonic()
    warned: set[Check] = set()
    while True:
        problems = [(check, finding) for check, finding in run_checks(stage, checks) if finding.remedy]
        for check, finding in problems:
            if stage in check.warns and check not in warned:
                logger.warning("%s", finding)
        warned.update(check for check, _ in problems)
        failures = [(check, finding) for check, finding in problems if stage in check.fails]
        if not failures:
            return
        message = "\n".join(str(finding) for _, finding in failures)
        left_s = deadline - clock.monotonic()
        if not (left_s > 0 and all(check.is_transient for check, _ in failures)):
            raise CannotStartError(message)
        if clock.monotonic() >= log_at:
            log_at = clock.monotonic() + _REPEAT_LOG_S
            logger.warning("Waiting: %s", message)
        if on_wait:
            on_wait(message)
        if any(check.name == "database" for check, _ in failures):
            # Django keeps a broken connection.
            connections.close_all()
        clock.sleep(min(_RETRY_S, left_s))
