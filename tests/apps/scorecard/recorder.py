"""Fetches the broker's responses for a recording. It requests more than Warren does, so that Warren can change."""

from collections import ChainMap
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import requests

from brokers.rabbitmq.management.client import UNCACHED
from dashboard.demo.local_rabbitmq import LocalBroker
from tests.support.rabbitmq.brokers import TestBroker

POLL_S = 5
_TIMEOUT_S = 10
CERTIFICATE_CHECK = "health/checks/certificate-expiration"
# Paths by the number of polls between two requests.
_MANAGEMENT = {
    1: "overview nodes queues vhosts exchanges",
    3: "queues?disable_stats=true bindings consumers channels connections shovels federation-links stream/consumers "
    "stream/publishers stream/connections auth/attempts/{node} vhost-limits policies "
    "health/checks/below-node-connection-limit",
    24: "whoami cluster-name definitions operator-policies feature-flags deprecated-features/used users permissions "
    "topic-permissions user-limits parameters global-parameters extensions auth/attempts/{node}/source "
    f"parameters/shovel {CERTIFICATE_CHECK}/1/months {CERTIFICATE_CHECK}/50/years",
}
_FAMILIES = {
    1: "queue_coarse_metrics queue_delivery_metrics queue_exchange_metrics exchange_metrics queue_consumer_count "
    "queue_metrics stream_consumer_metrics",
    3: "identity vhost_status channel_metrics channel_queue_metrics channel_exchange_metrics auth_attempt_metrics "
    "connection_churn_metrics",
}


def fetch_responses(
    broker: TestBroker, nodes: list[LocalBroker], users: list[str], poll: int
) -> dict[str, tuple[int, str]]:
    """Return the status and body by URL. The status is 0 if the node didn't respond."""

    def select_due(table: dict[int, str]) -> list[str]:
        return [name for every, names in table.items() if poll % every == 0 for name in names.split()]

    def fetch_from_host(urls: list[str]) -> dict[str, tuple[int, str]]:
        responses = dict.fromkeys(urls, (0, ""))
        # Each poll has a new connection, so a balancer sends it to the next node.
        with requests.Session() as session, suppress(requests.RequestException):
            session.auth = (broker.warren_settings["username"], broker.password)
            session.trust_env = False
            session.headers["Accept-Encoding"] = "identity"
            for url in urls:
                query = UNCACHED if url.endswith(("/api/queues", "/api/channels")) else {}
                response = session.get(url.format(node=nodes[0].node), params=query, timeout=_TIMEOUT_S)
                responses[url] = (response.status_code, response.content.decode())
        return responses

    paths = ["", *(f"/detailed?family={family}" for family in select_due(_FAMILIES))]
    hosts = [[node.prometheus + path for path in paths] for node in nodes]
    # A monitoring user can read a user's limits, but can't list them.
    limits = [f"user-limits/{user}" for user in select_due({12: " ".join(users)})]
    hosts.append([f"{broker.management}/api/{path}" for path in (*select_due(_MANAGEMENT), *limits)])
    with ThreadPoolExecutor(len(hosts)) as pool:
        return dict(ChainMap(*pool.map(fetch_from_host, hosts)))
