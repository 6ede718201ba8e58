"""One scenario for each way in which Warren has lost or misdelivered messages."""

from tests.soak.conservation.scenario import SHARED_KEY, Kill, Message, Scenario, Service, Step

_DLQ = "shared.dlq"


def _build_messages(count: int, key: str = "event.billing") -> tuple[Message, ...]:
    return tuple(Message(key, f"id-{number}") for number in range(count))


REGRESSIONS = (
    # Copies with the same replay key: one copy's return was attributed to the other.
    Scenario(
        "fan-out-deleted-source",
        (Service("billing", _DLQ, subscribes=True), Service("mail", _DLQ, subscribes=True)),
        {_DLQ: "classic"},
        _build_messages(10, SHARED_KEY),
        (Step(_DLQ, "origin", failure_percent=100), Step(_DLQ, "own_queue", deleted="mail")),
    ),
    # The crash loses the new dead letters and restores their originals, which were then deleted as already sent.
    Scenario(
        "crash-while-rejecting",
        (Service("billing", _DLQ, queue_type="quorum"),),
        {_DLQ: "classic"},
        _build_messages(100),
        (),
        kill=Kill("broker", Step(_DLQ, "own_queue", failure_percent=10), percent=50),
    ),
    Scenario(
        "dispatch-on-key",
        (Service("billing", _DLQ, "dispatch"),),
        {_DLQ: "classic"},
        _build_messages(20),
        (Step(_DLQ, "own_queue", keep_routing_key=True),),
    ),
    Scenario(
        "topic-dead-letter-exchange",
        (Service("billing", _DLQ),),
        {_DLQ: "classic"},
        _build_messages(6),
        (Step(_DLQ, "own_queue", failure_percent=100),),
        has_dead_letter_key=False,
    ),
    Scenario(
        "inherited-death",
        (Service("invoices", "invoices.dlq", "republish"),),
        {"invoices.dlq": "classic"},
        (Message("event.invoices", None, inherits="death"),) * 5,
        (Step("invoices.dlq", "own_queue"),),
    ),
    Scenario(
        "republished-deleted-source",
        (Service("billing", _DLQ, subscribes=True), Service("mail", _DLQ, "republish", subscribes=True)),
        {_DLQ: "classic"},
        _build_messages(3, SHARED_KEY),
        (Step(_DLQ, "own_queue", deleted="mail"),),
    ),
    # The recorded exchange leads to a retry queue, whose dead letters the full queue drops.
    Scenario(
        "ladder-full-source",
        (Service("billing", _DLQ, "ladder"),),
        {_DLQ: "classic"},
        _build_messages(6),
        (Step(_DLQ, "origin", full="billing"),),
    ),
)
