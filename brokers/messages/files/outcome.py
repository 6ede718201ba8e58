"""The result of publishing a file."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from brokers.messages.sending.publishing.publisher import PublishStatus

_MAX_LISTED_FAILURES: Final = 20


@dataclass(slots=True)
class FileOutcome:
    """`failures` describes the first messages that were not routed. `error` is why publishing stopped early."""

    total: int
    counts: Counter[PublishStatus] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)
    error: str = ""

    @property
    def is_success(self) -> bool:
        return not self.error and self.counts[PublishStatus.ROUTED] == self.total

    def record(self, location: str, status: PublishStatus, reason: str) -> None:
        self.counts[status] += 1
        if status is not PublishStatus.ROUTED and len(self.failures) < _MAX_LISTED_FAILURES:
            self.failures.append(f"{location}: {reason or f'The message was {status}.'}")

    def record_first_unsent(self, location: str) -> None:
        self.failures.append(f"{location}: This message and all later ones were not sent.")
