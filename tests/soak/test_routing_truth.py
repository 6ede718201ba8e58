"""Checks Warren's routing predictions against real brokers.

`python -m benchmarks.routing_truth [--topologies 50 --messages 200]` publishes random messages into random topologies
on each test broker (see WARREN_TEST_BROKERS), and follows them through dead-letter exchanges. Exits with 1 if any
prediction was wrong.
"""

from __future__ import annotations

import argparse
import sys

from benchmarks.apart import set_up_django, working_folder
from tests.support import brokers

TOPOLOGIES_A_VHOST = 25


def main() -> int:
    """Print each version's wrong predictions, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--topologies", type=int, default=50)
    parser.add_argument("--messages", type=int, default=200, help="for each topology")
    asked = parser.parse_args()
    with working_folder("warren-routing-") as folder:
        set_up_django(folder, "ERROR")
        from django.core.management import call_command

        call_command("migrate", verbosity=0)
        return min(
            1,
            sum(
                _count_wrong_routes(version, asked.topologies, asked.messages)
                for version in brokers.list_broker_versions()
            ),
        )


def _count_wrong_routes(version: str, topologies: int, messages: int) -> int:
    from tests.support.letters import register_test_broker
    from tests.topology.random_routes import find_wrong_routes

    broker = brokers.get_test_broker(version)
    row, copies, wrong = register_test_broker(broker, version), 0, []
    for first in range(0, topologies, TOPOLOGIES_A_VHOST):
        vhost, seeds = broker.make_vhost("routing"), range(first, min(topologies, first + TOPOLOGIES_A_VHOST))
        try:
            arrived, differing = find_wrong_routes(broker, row, vhost, seeds, messages)
        finally:
            broker.delete_vhost(vhost)
        copies += arrived
        wrong += differing
    summary = f"{topologies} topologies, {topologies * messages} messages, {copies} copies arrived, {len(wrong)} wrong"
    print(f"RabbitMQ {version}: {summary}", *wrong[:10], sep="\n  ", flush=True)
    return len(wrong)


if __name__ == "__main__":
    sys.exit(main())
