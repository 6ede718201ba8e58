"""The process behind test_history_kills.py. It forks workers, so it can't share pytest's database or threads.

Reads the arguments of `run_kills` from stdin, and prints the report. Both are JSON.
"""

import json
import os
import sys
from contextlib import ExitStack
from typing import Any

import django

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.postgres import make_cluster


def run_kills(folder: str, database: str, broker: dict[str, Any], times: int, seed: int) -> dict[str, Any]:
    with ExitStack() as stack:
        server = make_cluster(durable=True) if database == "postgresql" else None
        if server:
            stack.callback(server.remove)
        os.environ |= {
            "DJANGO_SETTINGS_MODULE": "dashboard.settings",
            "WARREN_DATA_DIR": folder,
            "WARREN_DATABASE_URL": server.create_database() if server else "",
            "WARREN_LOG_LEVEL": "CRITICAL",
        }
        django.setup()
        from tests.soak.durability import killing, prepared

        simulated, real = prepared.prepare_brokers(TestBroker(**broker))
        return vars(killing.KillTest(simulated, real, server, seed).run(times))


if __name__ == "__main__":
    print(json.dumps(run_kills(**json.load(sys.stdin))))
