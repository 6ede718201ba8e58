"""Pings a dead man's switch URL, such as a Healthchecks check, while polling, evaluating and delivering all work."""

import logging

from django.conf import settings

from brokers.core import clock
from brokers.findings.system import SystemKind
from brokers.jobs.periodic.models import HeartbeatPing
from brokers.jobs.periodic.parts import record_failure, record_skip
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.outgoing import post
from dashboard.problems.system.self_check import check_faults
from dashboard.problems.system.status import SystemStatus

logger = logging.getLogger(__name__)


def beat() -> bool:
    """Ping WARREN_HEARTBEAT_URL unless an alert might reach nobody. Return whether the ping succeeded."""
    status = SystemStatus(clock.now_ms())
    if not status.is_self_check_running:
        # The self-check can't report its own failure. If this fails too, no ping is sent.
        check_faults(SystemKind.TASK, status.now_ms)
    url = settings.WARREN_HEARTBEAT_URL
    if not url:
        return False
    if status.heartbeat_blockers:
        logger.warning("Withheld the heartbeat. %s", " ".join(status.heartbeat_blockers))
        record_skip()
        return False
    try:
        post(url, b"", {}, is_from_settings=True)
    except DeliveryError as error:
        logger.warning("Could not send the heartbeat: %s", error.detail)
        record_failure(error.detail)
        return False
    HeartbeatPing(pk=1, sent_ms=clock.now_ms()).save()
    return True
