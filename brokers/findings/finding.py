"""What a detector reports. One finding decides the badge, the problem and the notification."""

import msgspec

from brokers.core.severity import Severity
from brokers.findings.faults import ProblemIdentity, get_problem_code_for_health_check

# The `delay_ms` of an outage, so that a quick restart stays quiet.
OUTAGE_DELAY_MS = 60_000


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """Why a finding was lowered to a notice: it is expected, or Warren is asking whether it is."""

    expectation_id: int
    is_question: bool
    # The severity that the detector reported.
    severity: Severity
    # Such as "Silenced by maya until it gets worse."
    note: str


class Finding(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One fault of one object. Findings are stored, so a new field needs a default.

    Everyone who can see `vhost` can read the text, so it must not name objects of other vhosts or quote messages.
    Readers are in different time zones, so it has no clock times.
    """

    # The type of fault, such as "no_consumer". Never rename one.
    code: str
    kind: str
    # Empty if the object belongs to no vhost.
    vhost: str = ""
    # Empty for the broker itself.
    name: str = ""
    # A notice is a recommendation, and never notifies.
    severity: Severity
    # Without numbers, so that it also fits a group of objects and a badge.
    title: str
    detail: str = ""
    advice: str = ""
    # Pairs of a label and a URL, starting with the next action.
    links: tuple[tuple[str, str], ...] = ()
    # A shell command that fixes the fault.
    command: str = ""
    # For a system problem: the name of the affected part, and an error that only administrators may see.
    label: str = ""
    error: str = ""
    # When the fault began, if the detector knows.
    since_ms: int | None = None
    # When a queue entered its consumer state, which is confirmed later. With `began_before`, it did so even earlier.
    onset_ms: int | None = None
    began_before: bool = False
    # The number of messages that are affected.
    messages: int | None = None
    # How bad the fault is. Higher is worse, and the value is steady while the fault is: a rate, not a running total.
    level: float | None = None
    # Follows the level in a sentence, such as "messages lost per minute".
    unit: str = ""
    # Messages were destroyed. Acknowledging another problem never covers this one.
    is_loss: bool = False
    # Only a depth shows the loss, so the messages are called missing.
    is_inferred: bool = False
    # The node is running, but on the minority side of a partition.
    is_cut_off: bool = False
    # When the last message was lost. A loss stays open for a while after that, in case it continues.
    last_loss_ms: int | None = None
    # The fault is over and can't recover, such as a deletion.
    is_event: bool = False
    # It keeps an ended problem listed. That problem sent the notifications, so this one sends none.
    is_follow_up: bool = False
    # It notifies, although the other findings of its source are recommendations.
    needs_action: bool = False
    # It could be by design. If it was already so when the broker was added, Warren asks instead of notifying.
    may_be_intended: bool = False
    # When the fault first showed, if `since_ms` is too rough to tell whether a new broker already had it.
    first_evidence_ms: int | None = None
    # Warren saw the change that caused it, so a new broker didn't already have it.
    follows_change: bool = False
    # The vhost and name of each affected queue, for a fault that isn't on a queue. Their owners are notified.
    queues: tuple[tuple[str, str], ...] = ()
    # `queues` only identifies the owners. The fault doesn't affect those queues.
    spares_queues: bool = False
    # The queue in `vhost` whose failing work this is a symptom of, if that is another queue.
    source_queue: str = ""
    # The member whose change caused the fault, who is notified too.
    caused_by: str = ""
    # How long the fault must last before it notifies, if not the default for its severity.
    delay_ms: int | None = None
    # Orders findings of equal severity, highest first.
    weight: float = 0.0
    # The ID of the queue, for `Detector.describe`.
    slot: int | None = None
    # The name of the detector. The runner sets it.
    detector: str = ""
    # Set when findings are loaded, never by a detector.
    verdict: Verdict | None = None
    is_reopened: bool = False

    @property
    def is_expected(self) -> bool:
        return self.verdict is not None and not self.verdict.is_question

    @property
    def is_question(self) -> bool:
        return self.verdict is not None and self.verdict.is_question

    @property
    def detected_severity(self) -> Severity:
        return self.verdict.severity if self.verdict else self.severity

    @property
    def target(self) -> tuple[str, str, str, str]:
        """What an expectation applies to. Unlike the identity, it distinguishes the causes of a backlog."""
        return self.kind, self.vhost, self.name, self.code

    def get_identity(self, broker_id: int) -> ProblemIdentity:
        code = get_problem_code_for_health_check(self.code)
        return ProblemIdentity(broker_id, self.kind, self.vhost, self.name, code)
