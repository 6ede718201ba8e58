"""The parameters of a replay job."""

from collections.abc import Mapping
from typing import Any, Literal

import msgspec

# The job kind.
REPLAY = "replay"
# A message that has failed again after this many replays is held back.
HOLD_AFTER = 3
HOLD_NONE = 1_000_000
# A replay with `pause_on_failures` pauses when this share of its recent messages has failed again.
FAILURE_PERCENT = 20
DEFAULT_BACKLOG = 500

HeaderAction = Literal["reset", "remove"]
# Whether a queue's consumer retries by publishing to the exchange that it received.
RetryAnswer = Literal["yes", "no"]


class Target(msgspec.Struct, frozen=True, omit_defaults=True):
    """A replay's destination.

    `kind` determines where each message goes:

    - `queue` or `exchange`: to the named queue or exchange.
    - `origin`: to its original exchange, with its original routing key.
    - `own_queue`: directly to the queue in which it failed. If that queue is unknown, the message is held back.
    - `inbox`: to the archive.
    - `nowhere`: the message is deleted.

    `broker_id`, `vhost` and `key` optionally override the broker, vhost and routing key. `masked_key` is a copy of
    `key` for display, with personal data masked.
    """

    kind: Literal["origin", "own_queue", "queue", "exchange", "inbox", "nowhere"] = "origin"
    queue: str = ""
    exchange: str = ""
    key: str | None = None
    vhost: str | None = None
    broker_id: int | None = None
    masked_key: str | None = None
    # For `own_queue` and `queue`: deliver the original routing key instead of the queue's name.
    keep_routing_key: bool = False
    # For `queue` and `inbox`: the messages return to where they were, unchanged.
    is_put_back: bool = False

    @property
    def routing_key_for_display(self) -> str | None:
        """The routing key to show to users, with any personal data masked."""
        return self.masked_key or self.key

    @property
    def is_archive(self) -> bool:
        """Whether the messages are moved to the archive."""
        return self.kind == "inbox"

    @property
    def requires_publishing(self) -> bool:
        """Whether messages are published, as opposed to archived or deleted."""
        return self.kind not in {"inbox", "nowhere"}

    @property
    def is_for_consumers(self) -> bool:
        """Whether the messages are sent to be processed, so that the job has an outcome to watch."""
        return self.requires_publishing and not self.is_put_back


class ScanSelectionReference(msgspec.Struct, frozen=True):
    """Identifies the queue scan in which a user selected the messages to replay.

    The list of selected messages can be large, so it is stored separately.
    """

    scan_id: int
    scanned_ms: int
    count: int
    groups: tuple[str, ...] = ()


class Edit(msgspec.Struct, frozen=True):
    """A user's edited version of a message. The edit keeps the original message's dead-letter headers."""

    properties: bytes
    body: bytes


class MessageSelection(msgspec.Struct, frozen=True, omit_defaults=True):
    """The filters that select messages for a replay. A message must match every filter that is set.

    - `digests` lists individual messages by their hex digests.
    - `groups` lists groups of similar failures by their keys.
    - `headers` maps header names to the exact values required, as text.
    - `routing_key` is compared with the message's original routing key.
    - `text` is searched for in the body and headers.
    - `died_after` and `died_before` limit when the message was last dead-lettered, in Unix seconds.
    """

    digests: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    headers: Mapping[str, str] = {}
    routing_key: str = ""
    reason: str = ""
    source_queue: str = ""
    died_after: int | None = None
    died_before: int | None = None
    text: str = ""
    from_scan: ScanSelectionReference | None = None

    @property
    def group_keys(self) -> tuple[str, ...]:
        """The keys of the selected groups of similar failures."""
        return self.from_scan.groups if self.from_scan else self.groups

    @property
    def count(self) -> int | None:
        """The number of selected messages, or None if they are selected by criteria instead of individually."""
        return self.from_scan.count if self.from_scan else len(self.digests) or None

    @property
    def selects_all(self) -> bool:
        return self == _ALL


_ALL = MessageSelection()


class UnconfirmedMessages(msgspec.Struct, frozen=True):
    """Refers to unconfirmed messages in an earlier replay's log, each by (batch number, index in batch)."""

    job_id: int
    lines: tuple[tuple[int, int], ...]


class Spec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The parameters of a replay. The defaults are what a stored job omits. A request's are in `ReplayRequest`.

    - `rate` is the speed limit in messages per second.
    - `canary` is the number of messages to send as a test before asking the user whether to continue.
    - `stop_after` is the number of undeliverable messages at which the replay stops.
    - `token` is a random ID for the replay. It is also the prefix of the messages' deduplication keys.
    - `from_archive` is true to replay from the archive instead of the queue.
    - `keys` maps the hex digests of resent messages to the deduplication keys they had before.
    - `settles` is set if this job resends or deletes an earlier replay's unconfirmed messages, and identifies them.
    """

    vhost: str
    queue: str
    token: str = ""
    target: Target = Target()
    select: MessageSelection = MessageSelection()
    first: int | None = None
    rate: float | None = None
    canary: int = 0
    stop_after: int | None = None
    hold_after: int = HOLD_AFTER
    from_archive: bool = msgspec.field(default=False, name="inbox")
    keys: Mapping[str, tuple[str, ...]] = {}
    settles: UnconfirmedMessages | None = None
    # The job's attachment has an edit, which is published in place of the one selected message.
    is_edited: bool = False
    pause_on_failures: bool = False
    # Whether the dry run and the outcome's peeks may raise a delivery limit. The job itself always may.
    allow_policy: bool = False
    # The most replayed messages that may be waiting for a target's consumers. If set, the replay also sends only what
    # the target can hold.
    max_backlog: int | None = None
    # A user removed `max_backlog` from the started job. Overflowing a queue requires a confirmed dry run.
    keeps_length_limits: bool = False
    # Keyed by target queue. These override the saved answers.
    retry_answers: Mapping[str, RetryAnswer] = {}
    # Keyed by path. See `header_edits`.
    header_edits: Mapping[str, HeaderAction] = {}
    # The job keeps an undo copy of each message that it removes, and pauses if it can't.
    keeps_undo: bool = False
    # Without `keeps_undo`, a put back still keeps the copies that await an answer. See `store.undo_copies`.
    keeps_unanswered: bool = True
    # Read this job's undo copies. `from_archive` is then set too, because the queue is not read.
    undo_of: int | None = None
    # Leave the undo copies whose message has failed again.
    skips_returned: bool = False
    # The job's attachment selects archived messages by ID.
    has_archive_ids: bool = False
    # A request is waiting for the result, so the job fails instead of waiting for the broker.
    is_synchronous: bool = False

    @property
    def uses_queue(self) -> bool:
        """Whether the job locks the queue on the broker, to read it or to put messages back."""
        return not self.from_archive or (self.target.is_put_back and self.target.requires_publishing)

    @property
    def may_keep_copies(self) -> bool:
        """Whether the job keeps undo copies of at least some messages."""
        is_put_back_in_queue = self.target.is_put_back and self.target.requires_publishing
        return self.keeps_undo or (is_put_back_in_queue and self.keeps_unanswered)

    @property
    def source_name(self) -> str:
        return "archive" if self.from_archive else "queue"

    @property
    def target_vhost(self) -> str:
        return self.vhost if self.target.vhost is None else self.target.vhost

    @property
    def is_protected(self) -> bool:
        """Whether the replay adapts to its consumers."""
        return self.pause_on_failures or self.max_backlog is not None


def parse_replay_spec(params: Mapping[str, Any]) -> Spec:
    """Parse a replay job's parameters. Raises msgspec.ValidationError."""
    return msgspec.convert(params, Spec)


def serialize_replay_spec(spec: Spec) -> dict[str, Any]:
    """Convert a replay's parameters to a JSON-serializable dict, for storage on the job."""
    params: dict[str, Any] = msgspec.to_builtins(spec)
    return params
