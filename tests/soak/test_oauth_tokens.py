"""Monitors a broker whose OAuth 2 tokens are short-lived, and runs a replay that outlives its token.

The provider is npm's oidc-provider. Messages are counted with pika, and renewals in the broker's own log.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from tests.brokers.hosted.secured_broker import SecuredBroker, secured_broker
from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = SOAK_MARKS

SECONDS, REPLAY_S, TOKEN_S = choose_size((45, 35, 30), full=(600, 300, 60))
RATE = 5


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[SecuredBroker]:
    with secured_broker(tmp_path) as running:
        running.provider.configure(client_token_s=TOKEN_S)
        yield running


def test_polling_and_a_replay_outlive_their_tokens(
    secured: SecuredBroker, make_dashboard: Callable[..., DashboardServer]
) -> None:
    server = make_dashboard()
    session, count = server.api(server.token(seconds=300)), RATE * REPLAY_S

    def call_api(method: str, path: str, body: Any = None) -> Any:
        response = session.request(method, f"{server.url}/api/v1{path}", json=body, timeout=scale_timeout(120))
        assert response.ok, response.text
        return response.json()

    with secured.broker.connect() as connection:
        channel = connection.channel()
        for queue in ("orders", "orders.dlq"):
            channel.queue_declare(queue, durable=True)
        for number in range(count):
            channel.basic_publish("", "orders.dlq", str(number).encode())
    call_api("POST", "/brokers", {"name": "hosted", **secured.oauth()})
    while not call_api("GET", "/brokers/hosted/queues")["total"]:
        time.sleep(1)
    request = {"broker_id": "hosted", "vhost": "/", "queue": "orders.dlq", "to_queue": "orders", "rate": RATE}
    replay_id = call_api("POST", "/replays", request)["id"]

    conditions: Counter[str] = Counter()
    polls, ends_at = set(), time.monotonic() + SECONDS
    while time.monotonic() < ends_at or not call_api("GET", f"/replays/{replay_id}")["ended_at"]:
        broker = call_api("GET", "/brokers/hosted")
        conditions[broker["state"]["condition"]] += 1
        polls.add(datetime.fromisoformat(broker["polled_at"]).timestamp())
        time.sleep(2)

    replay = call_api("GET", f"/replays/{replay_id}")
    with secured.broker.connect() as connection:
        channel = connection.channel()
        bodies = Counter(iter(lambda: channel.basic_get("orders", auto_ack=True)[2], None))
    log = "".join(path.read_text() for path in secured.folder.glob("node/**/*.log"))
    renewals, expired = log.count("updated secret"), log.count("token has expired")
    gap = max(later - earlier for earlier, later in pairwise(sorted(polls)))
    print(f"Polls: {len(polls)}. Longest gap: {gap:.1f} s. Sampled states: {dict(conditions)}.")
    print(f"Replay: {replay['state']}, from {replay['started_at']} to {replay['ended_at']}. {replay['sentence']}")
    print(f"Messages: {count} sent, {len(bodies)} arrived, {bodies.total() - len(bodies)} duplicates.")
    print(f"Broker log: {renewals} token renewals on open connections, {expired} expired tokens.")
    assert set(conditions) == {"live"}
    assert len(bodies) == bodies.total() == count
    assert renewals > 0
    assert not expired
