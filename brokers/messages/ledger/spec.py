"""The kinds of job that share the replay loop, each with its own parameters."""

from collections.abc import Mapping
from typing import Any, ClassVar, Literal, get_args

import msgspec

# The `Job.kind` of all these jobs.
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

    `broker_id`, `vhost` and `key` optionally override the broker, vhost and routing key. `masked_key` is a copy of
    `key` for display, with personal data masked.
    """

    kind: Literal["origin", "own_queue", "queue", "exchange"] = "origin"
    queue: str = ""
    exchange: str = ""
    key: str | None = None
    vhost: str | None = None
    broker_id: int | None = None
    masked_key: str | None = None
    # For `own_queue` and `queue`: deliver the original routing key instead of the queue's name.
    keep_routing_key: bool = False
    # Deliver the queue's name if the key can't be kept, instead of holding the message back.
    is_key_optional: bool = False

    @property
    def routing_key_for_display(self) -> str | None:
        """The routing key to show to users, with any personal data masked."""
        return self.masked_key or self.key

    @property
    def is_named(self) -> bool:
        """Whether the user named the destination. Otherwise, it depends on where each message failed."""
        return self.kind in {"queue", "exchange"}

    def describe(self) -> str:
        words = {"origin": "origin", "own_queue": "source queue", "queue": self.queue}.get(self.kind)
        if words is None:
            words = f"exchange {self.exchange or '(default)'}"
        if self.key:
            words += f", key {self.routing_key_for_display}"
        return words if self.vhost is None else f"{words} in {self.vhost}"


class ScanSelectionReference(msgspec.Struct, frozen=True):
    """The scan in which a user selected messages. Their list can be large, so it is stored separately."""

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


class _Options:
    """The options that only some kinds of job have, with the values that the loop assumes for the other kinds."""

    __slots__ = ()

    # Read the archive, or with `undo_of`, that job's undo copies, instead of the queue.
    from_archive: bool = False
    undo_of: int | None = None
    # Leave the undo copies whose message has failed again.
    skips_returned: bool = False
    # The job's attachment selects archived messages by ID.
    has_archive_ids: bool = False
    # The job's attachment has an edit, which is published in place of the one selected message.
    is_edited: bool = False
    # The earlier job's messages in doubt that this job resolves.
    settles: UnconfirmedMessages | None = None
    # The deduplication keys that those messages had before, by hex digest.
    keys: Mapping[str, tuple[str, ...]] = {}
    # Keep an undo copy of each removed message, and pause if that is impossible.
    keeps_undo: bool = False
    # Without `keeps_undo`, still keep the copies that await an answer. See `store.undo_copies`.
    keeps_unanswered: bool = False
    # A request is waiting for the result, so the job fails instead of waiting for the broker.
    is_synchronous: bool = False
    # Whether the dry run and the outcome's peeks may raise a delivery limit. The job itself always may.
    allow_policy: bool = True
    # The number of undeliverable messages at which the job stops.
    stop_after: int | None = None
    pause_on_failures: bool = False
    # The most sent messages that may be waiting for a target's consumers. If set, the job also sends only what the
    # target can hold.
    max_backlog: int | None = None
    # A user removed `max_backlog` from the started job. Overflowing a queue requires a confirmed dry run.
    keeps_length_limits: bool = False
    # Keyed by target queue. These override the saved answers.
    retry_answers: Mapping[str, RetryAnswer] = {}
    # If set, a message is held back unless these teams own every queue that it would reach.
    target_teams: tuple[int, ...] | None = None


class Spec(_Options, msgspec.Struct, frozen=True, omit_defaults=True, tag_field="kind"):
    """The parameters that every kind of job has. The defaults are what a stored job omits."""

    vhost: str
    queue: str
    # A random ID for the job. It is also the prefix of the messages' deduplication keys.
    token: str = ""
    select: MessageSelection = MessageSelection()
    first: int | None = None
    # The speed limit in messages per second.
    rate: float | None = None
    # The number of messages after which the job waits for a confirmation.
    canary: int = 0

    # What pages call the job, and a message that it has handled.
    noun: ClassVar[str]
    result_label: ClassVar[str]
    # The key in `Job.counts` for those messages.
    count_name: ClassVar[str]
    deletes: ClassVar[bool] = False
    archives: ClassVar[bool] = False
    is_put_back: ClassVar[bool] = False
    # The messages are sent to be processed, so that the job has an outcome to watch.
    is_for_consumers: ClassVar[bool] = False

    @property
    def target(self) -> Target | None:
        """Where the messages are published, or None if the job publishes nothing."""
        return None

    @property
    def target_broker_id(self) -> int | None:
        """None stands for the job's own broker."""
        return self.target.broker_id if self.target else None

    @property
    def target_vhost(self) -> str:
        return self.vhost if self.target is None or self.target.vhost is None else self.target.vhost

    @property
    def uses_queue(self) -> bool:
        """Whether the job locks the queue on the broker."""
        return not self.from_archive

    @property
    def may_keep_copies(self) -> bool:
        """Whether the job keeps undo copies of at least some messages."""
        return self.keeps_undo or self.keeps_unanswered

    @property
    def source_name(self) -> str:
        return "archive" if self.from_archive else "queue"

    @property
    def is_protected(self) -> bool:
        """Whether the job adapts to its consumers."""
        return self.pause_on_failures or self.max_backlog is not None

    @property
    def selected_count(self) -> int | None:
        """The most individually selected messages that the job handles, or None if it has no such selection."""
        count = self.select.count
        return min(count, self.first or count) if count else None

    def describe_destination(self) -> str:
        return self.result_label.lower()


class ReplaySpec(Spec, frozen=True, tag="replay"):
    """Publishes messages so that consumers process them."""

    target: Target = Target()
    from_archive: bool = False
    undo_of: int | None = None
    is_edited: bool = False
    settles: UnconfirmedMessages | None = None
    keys: Mapping[str, tuple[str, ...]] = {}
    keeps_undo: bool = False
    allow_policy: bool = False
    stop_after: int | None = None
    pause_on_failures: bool = False
    max_backlog: int | None = None
    keeps_length_limits: bool = False
    retry_answers: Mapping[str, RetryAnswer] = {}
    target_teams: tuple[int, ...] | None = None
    hold_after: int = HOLD_AFTER
    # Keyed by path. See `header_edits`.
    header_edits: Mapping[str, HeaderAction] = {}

    noun = "replay"
    result_label = "Sent"
    count_name = "sent"
    is_for_consumers = True

    def describe_destination(self) -> str:
        return self.target.describe()


class DeleteSpec(Spec, frozen=True, tag="delete"):
    """Deletes messages from a queue or the archive."""

    from_archive: bool = False
    has_archive_ids: bool = False
    keeps_undo: bool = False
    is_synchronous: bool = False

    noun = "deletion"
    result_label = "Deleted"
    count_name = "deleted"
    deletes = True


class ArchiveSpec(Spec, frozen=True, tag="archive"):
    """Moves messages from a queue to the archive."""

    settles: UnconfirmedMessages | None = None

    noun = "archive job"
    result_label = "Archived"
    count_name = "to_inbox"
    archives = True

    def describe_destination(self) -> str:
        return "archive"


class PutBackSpec(Spec, frozen=True, tag="put_back"):
    """Returns archived messages or undo copies to their queue, unchanged."""

    undo_of: int | None = None
    skips_returned: bool = False
    has_archive_ids: bool = False
    settles: UnconfirmedMessages | None = None
    keeps_unanswered: bool = True
    is_synchronous: bool = False
    max_backlog: int | None = None
    keeps_length_limits: bool = False

    noun = "put-back job"
    result_label = "Put back"
    count_name = "put_back"
    is_put_back = True
    from_archive = True
    allow_policy = False

    @property
    def target(self) -> Target:
        return Target("queue", queue=self.queue, keep_routing_key=True, is_key_optional=True)

    @property
    def uses_queue(self) -> bool:
        return True


class PutBackInArchiveSpec(Spec, frozen=True, kw_only=True, tag="put_back_in_archive"):
    """Returns undo copies to the archive."""

    undo_of: int
    skips_returned: bool = False

    noun = "put-back job"
    result_label = "Put back"
    count_name = "put_back"
    is_put_back = True
    archives = True
    from_archive = True


class ResolveSpec(Spec, frozen=True, kw_only=True, tag="resolve"):
    """Marks an earlier job's messages in doubt as delivered, by deleting their originals.

    A job that sends them again is of the earlier job's own kind, and has `settles` too.
    """

    settles: UnconfirmedMessages
    from_archive: bool = False
    undo_of: int | None = None
    keeps_undo: bool = False

    noun = "deletion"
    result_label = "Deleted"
    count_name = "deleted"
    deletes = True


_AnySpec = ReplaySpec | DeleteSpec | ArchiveSpec | PutBackSpec | PutBackInArchiveSpec | ResolveSpec
_ALL_OPTIONS = {name for kind in get_args(_AnySpec) for name in kind.__struct_fields__}


def parse_replay_spec(params: Mapping[str, Any]) -> Spec:
    """Parse the parameters of a job of any of these kinds. Raises msgspec.ValidationError."""
    spec: Spec = msgspec.convert(params, _AnySpec)
    return spec


def serialize_replay_spec(spec: Spec) -> dict[str, Any]:
    """Convert a job's parameters to a JSON-serializable dict, for storage on the job."""
    params: dict[str, Any] = msgspec.to_builtins(spec)
    return params


def change_options[S: Spec](spec: S, **options: object) -> S:
    """Return a copy with those of the options that its kind has."""
    if unknown := options.keys() - _ALL_OPTIONS:
        raise TypeError(f"No job has the options {sorted(unknown)}.")
    return msgspec.structs.replace(spec, **{name: options[name] for name in options.keys() & spec.__struct_fields__})
