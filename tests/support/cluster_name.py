"""Stores a broker's cluster name as it is: `python -m tests.support.cluster_name BROKER`, one of WARREN_TEST_BROKERS.

Without a stored name RabbitMQ looks up its host in each call for overview, nodes and Prometheus metrics. Where that
goes to DNS, one lost packet makes a call take five seconds, and some test fails.
"""

from __future__ import annotations

import json
import sys

from tests.support.brokers import TestBroker

if __name__ == "__main__":
    given = json.loads(sys.argv[1])
    broker = TestBroker(
        *(given[name] for name in ("version", "amqp", "management", "prometheus", "username", "password"))
    )
    broker.api("PUT", "cluster-name", broker.api("GET", "cluster-name"))
