"""Log filters that suppress repeated errors and hide secrets in request paths."""

import logging
import re
import threading

from brokers.core import clock

EVERY_S = 60.0
_INVITATION_SECRET = re.compile(r"(?<=/account/invitation/)[\w-]+")


class InvitationSecretFilter(logging.Filter):
    """Hides the secret in invitation URLs. Django logs the path of every failed request, such as after a CSRF error."""

    def filter(self, record: logging.LogRecord) -> bool:
        if record.name.startswith("django."):
            message, count = _INVITATION_SECRET.subn("hidden", record.getMessage())
            if count:
                record.msg, record.args = message, None
        return True


class RepeatedErrorFilter(logging.Filter):
    """Logs a repeated exception at most once a minute, with the number of suppressed repeats.

    Records are repeats if they have the same logger, message template and exception type. Records without an exception
    always pass.
    """

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.Lock()
        # For each kind of error: when it was last logged (monotonic seconds), and how many were suppressed since.
        self._seen: dict[tuple[str, str, str], tuple[float, int]] = {}

    def filter(self, record: logging.LogRecord) -> bool:
        if not record.exc_info or record.exc_info[0] is None:
            return True
        kind = (record.name, str(record.msg), record.exc_info[0].__name__)
        now = clock.monotonic()
        with self._lock:
            written, left_out = self._seen.get(kind, (None, 0))
            if written is not None and now - written < EVERY_S:
                self._seen[kind] = (written, left_out + 1)
                return False
            self._seen[kind] = (now, 0)
        if left_out:
            record.msg, record.args = f"{record.getMessage()} ({left_out} more like it since)", None
        return True
