"""The result of a replay's dry run."""

from dataclasses import dataclass
from enum import StrEnum

from brokers.messages.sending.preparing.changes import Change, KeptHeader
from brokers.rabbitmq.permissions.model import PermissionRow

OTHER_KEYS = "(other keys)"


@dataclass(frozen=True, slots=True)
class Way:
    """An exchange and routing key, with the queues they route to and the number of messages using them."""

    exchange: str
    routing_key: str
    queues: tuple[str, ...]
    count: int


@dataclass(frozen=True, slots=True)
class HeldBackCount:
    """The number of messages that a replay would not send for a particular reason."""

    reason: str
    count: int


@dataclass(frozen=True, slots=True)
class Duplicates:
    """The unwanted copies that a replay to the original exchange would deliver to a queue where they never failed."""

    queue: str
    count: int


DAMAGED = "The stored data is damaged. Restore a backup to recover it."


class RiskCode(StrEnum):
    MIXED_SUBSCRIBERS = "mixed_subscribers"
    UNEXPECTED_SOURCE = "unexpected_source"
    RETRIES_UNKNOWN = "retries_unknown"
    FEDERATED = "federated"
    PROTOCOL = "protocol"


@dataclass(frozen=True, slots=True)
class Risk:
    """A warning about a job. Only with `PROTOCOL` are messages held back."""

    code: RiskCode
    title: str
    detail: str


@dataclass(frozen=True, slots=True)
class RetryQuestion:
    """Whether a queue's consumer retries by publishing. `saved_answer` is empty if nobody has answered."""

    queue: str
    saved_answer: str
    is_held: bool
    is_unanswered: bool
    needed_permissions: tuple[PermissionRow, ...]


@dataclass(frozen=True, slots=True)
class DryRun:
    """The predicted result of a replay, based on a sample of the queue's messages."""

    # The number of ready messages in the queue. `examined` is the size of the sample.
    total: int
    examined: int
    chosen: int = 0
    # Why no sample was read, if reading was unsafe.
    why: str = ""
    # The messages could be read if the caller allowed a temporary policy.
    needs_policy: bool = False
    go: tuple[Way, ...] = ()
    stay: tuple[HeldBackCount, ...] = ()
    left_off: tuple[str, ...] = ()
    # A warning that the target queue would lose messages that its consumers reject.
    lost_if_rejected: str = ""
    # A warning for each queue that would overflow, or would make the replay pause.
    full: tuple[str, ...] = ()
    # The average body size in bytes.
    size: float = 0
    duplicates: tuple[Duplicates, ...] = ()
    # The queues in which the messages originally failed.
    died_in: tuple[str, ...] = ()
    # The original queues that no longer exist.
    gone: tuple[str, ...] = ()
    # The number of unacked messages, which can't be replayed.
    held_by_consumers: int = 0
    # Why fewer messages were read than a dry run normally reads.
    stopped_early: str = ""
    last_name_rule: int = 0
    # These two have message content, masked by the current rules.
    changes: tuple[Change, ...] = ()
    kept_headers: tuple[KeptHeader, ...] = ()
    # Warren's exchanges that the replay would publish through, declaring them if necessary.
    replay_exchanges: tuple[str, ...] = ()
    # How many messages would be sent without reaching their source queue, and so get a safety copy.
    safety_copies: int = 0
    risks: tuple[Risk, ...] = ()
    retry_questions: tuple[RetryQuestion, ...] = ()

    @property
    def warnings(self) -> list[str]:
        """The risks as text for scripts, with how to answer the open questions."""
        asked = [one.queue for one in self.retry_questions if one.is_held or one.is_unanswered]
        return [*(f"{risk.title}. {risk.detail}" for risk in self.risks), *map(describe_how_to_answer, asked)]


def describe_how_to_answer(queue: str) -> str:
    return (
        f"If the consumer of {queue} doesn’t retry through the exchange that it received, or may write there, replay "
        f"with `--doesnt-retry {queue}`, or with `doesnt_retry` in the API or MCP."
    )
