"""Lists the texts that a notification can do without, and builds them so that none can hold it back."""

from __future__ import annotations

import logging
from collections.abc import Callable
from enum import StrEnum
from typing import TypeVar

from django.core.exceptions import ObjectDoesNotExist

from brokers.periodic.parts import run_part

logger = logging.getLogger(__name__)

T = TypeVar("T")


class OptionalText(StrEnum):
    """The value is the label that users see if building the text fails."""

    DESCRIPTION = "Problem description"
    FIRING = "Notification details"
    RESOLUTION = "Resolution details"
    DETECTION = "Detected cause in notifications"
    CONSUMER_EXIT = "Consumer exit in notifications"
    AFFECTED_QUEUES = "Affected queues in notifications"
    CHANGES = "Recent changes in notifications"
    ADVICE = "Advice in notifications"
    OWNERS = "Owner and runbook in notifications"
    EXCEPTIONS = "Exception text in notifications"

    def build(self, broker_id: int, function: Callable[[], T], *, default: T) -> T:
        """Return the result of `function`, or `default` if it raises or is hanging."""

        def build_unless_deleted() -> T:
            try:
                return function()
            except ObjectDoesNotExist as error:
                logger.warning("Skipped “%s”, because an object was just deleted: %r", self.value, error)
                return default

        return run_part(self.value, broker_id, build_unless_deleted, default=default)
