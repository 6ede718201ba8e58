"""A simulated broker with an exchange that drops messages, and a queue whose state a test sets."""

from types import SimpleNamespace

from brokers.detection.detectors import unroutable
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail, QueueDetail, VhostDetail
from brokers.registry.slots import ObjectName, assign_object_ids
from dashboard.accounts.rights import Role
from tests.alerts.rows import make_webhook
from tests.problems.cluster import Cluster
from tests.shell.api.conftest import make_api_client
from tests.support.builders import SnapshotObject, make_user, snapshot_queue
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import Page, signed_in

BINDING = SimpleNamespace(source="events", destination="work", destination_type="queue", routing_key="order.*")
MANAGEMENT = SimpleNamespace(
    list_exchange_bindings=lambda *_: [BINDING], list_channel_activity=lambda _: [], list_connections=list
)


class Shop(Cluster):
    """Rates are per second. The queue `work` drops whatever exceeds `max_length`."""

    def __init__(self, clock) -> None:
        super().__init__(clock)
        make_webhook()
        user = make_user("olga", Role.OPERATOR)
        self.client = signed_in(user)
        self.api = make_api_client(user)
        self.drop_rate = 0.0
        self.dropped = 0.0
        self.publish_rate = 0.0
        self.consumers = 1
        self.ready = 0.0
        self.max_length = 0
        self.last_clients = ()

    def add_to_warren_now(self) -> None:
        assign_object_ids(self.broker, Kind.VHOST.value, [ObjectName("", "/")], self.clock.now_ms + 30_000)

    def wait(self, seconds: int) -> list[str]:
        """Return the first word of each notification's title, and keep the notifications in `sent`."""
        self.sent = self.run(seconds).get("on-call", [])
        return [message.title.partition(":")[0] for message in self.sent]

    def list_problems(self, query: str = "recommendation=false") -> list[dict]:
        return self.api.get(f"/problems?{query}")["items"]

    def list_questions(self) -> list[dict]:
        return [one for one in self.list_problems("recommendation=true") if one["question"]]

    def open_dialog(self) -> Page:
        [problem] = self.list_problems()
        return Page.open(self.client, f"{problem['url']}/expect")

    def build_objects(self, step: int) -> dict[Kind, list[SnapshotObject]]:
        if self.dropped and get_latest_snapshot(self.broker.pk):
            run_detector(unroutable.DETECTOR, self.broker)
        self.dropped += self.drop_rate * step
        self._published += self.publish_rate * step
        self.ready = min(self.ready + self.publish_rate * step, self.max_length or 10**9)
        counters = {"published": self.dropped, "routed": 0, "dropped": self.dropped, "returned": 0}
        queue = snapshot_queue(
            "/",
            "work",
            detail=QueueDetail(
                type="classic",
                durable=True,
                last_clients=self.last_clients,
                arguments={"x-max-length": self.max_length} if self.max_length else {},
            ),
            ready=self.ready,
            unacked=0,
            consumers=self.consumers,
            consumer_state=float(ConsumerState.OK if self.consumers else ConsumerState.STOPPED),
            published=self._published,
            delivered=0,
            redelivered=0,
        )
        return {
            Kind.VHOST: [SnapshotObject("", "/", {"ready": 0}, VhostDetail())],
            Kind.EXCHANGE: [SnapshotObject("/", "events", counters, ExchangeDetail(type="topic"))],
            Kind.QUEUE: [queue],
        }
