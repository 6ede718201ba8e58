"""Monitors a broker whose OAuth 2 tokens expire after 60 seconds, and runs a replay that outlives several tokens.

`python -m benchmarks.oauth_tokens [--minutes 10 --token-seconds 60 --version 4.2]` starts a broker from conda-forge,
npm's oidc-provider and Warren. The exit code is 1 if a poll fails, the broker sees an expired token, or a message is
lost or duplicated. Messages are counted with pika, and renewals in the broker's own log.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections import Counter
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

from tests.hosted.secured_broker import SecuredBroker, secured_broker
from tests.support.dashboard_server import DashboardServer, start_dashboard

RATE = 5


def run(secured: SecuredBroker, server: DashboardServer, seconds: float) -> bool:
    """Print the results, and return whether all checks passed."""
    session, count = server.api(server.token(seconds=300)), int(RATE * seconds / 2)

    def call_api(method: str, path: str, body: Any = None) -> Any:
        response = session.request(method, f"{server.url}/api/v1{path}", json=body, timeout=120)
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
    polls, ends_at = set(), time.monotonic() + seconds
    while time.monotonic() < ends_at:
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
    return set(conditions) == {"live"} and len(bodies) == bodies.total() == count and renewals > 0 and not expired


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--token-seconds", type=int, default=60)
    parser.add_argument("--version", default="4.2")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, secured_broker(Path(folder), options.version) as secured:
        secured.provider.configure(client_token_s=options.token_seconds)
        server = start_dashboard(Path(folder) / "warren", wait=False)
        try:
            server.wait_for(seconds=600)
            return 0 if run(secured, server, options.minutes * 60) else 1
        finally:
            server.stop(seconds=120)


if __name__ == "__main__":
    sys.exit(main())
