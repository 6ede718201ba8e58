"""Poll costs: the duration and size of each request, CPU time and storage latency."""

import msgspec

from brokers.core.decoders import decode_stored_json


class RequestCost(msgspec.Struct, frozen=True):
    """The duration and size of one request to a broker.

    - `seconds`: the time it took to receive the whole response.
    - `wire_bytes`: the number of bytes transferred over the network.
    - `tier`: the group of metrics that the request fetches.
    """

    what: str
    node: str = ""
    seconds: float = 0.0
    bytes: int = 0
    wire_bytes: int = 0
    error: str = ""
    tier: str = ""
    # A value of brokers.rabbitmq.errors.ErrorKind.
    kind: str = ""


class PollCosts(msgspec.Struct, frozen=True):
    """The request statistics and CPU time of one poll. `plan` describes which requests Warren makes and how often."""

    plan: tuple[str, ...] = ()
    calls: tuple[RequestCost, ...] = ()
    began_ms: int = 0
    cpu_s: float = 0.0
    # Time from the broker's last response until the snapshot was stored. None if nothing was stored.
    answer_to_row_ms: int | None = None
    # Number of objects of each kind in the snapshot.
    rows: dict[str, int] = {}
    complete: bool = True
    # The broker's `revision` during the poll.
    broker_revision: int | None = None

    @property
    def total_response_seconds(self) -> float:
        return sum(call.seconds for call in self.calls)

    @property
    def wire_bytes(self) -> int:
        return sum(call.wire_bytes for call in self.calls)


def decode_costs(stored: bytes | memoryview) -> PollCosts:
    return decode_stored_json(stored, PollCosts) or PollCosts()
