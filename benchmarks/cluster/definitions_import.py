"""How long Warren takes to import a definitions file, beside RabbitMQ's own import in the same run.

Warren's time is that of `warren definitions import` without starting Python: reading the file, comparing, importing,
the undo log and the check.
"""

import argparse
import io
import json
import statistics
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import requests
from django.core.management import call_command

from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.results import Result
from tests.support.rabbitmq.brokers import TestBroker, get_test_broker, list_broker_versions

_TIMEOUT_S = 1800


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--objects", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=2)


def run(options: argparse.Namespace) -> list[Result]:
    with working_folder("warren-definitions-") as folder:
        set_up_django(folder, "WARNING")
        call_command("migrate", verbosity=0)
        path = folder / "definitions.json"
        path.write_text(json.dumps(_generate_definitions(options.objects)))
        brokers = map(get_test_broker, list_broker_versions())
        return [result for one in brokers for result in _measure_imports(one, path, options.objects, options.rounds)]


def _generate_definitions(objects: int) -> dict[str, Any]:
    """Return 20% queues, 5% exchanges, 10 policies, and bindings for the rest."""
    queues, exchanges, policies = objects // 5, objects // 20, 10
    durable = {"durable": True, "auto_delete": False, "arguments": {}}
    return {
        "exchanges": [{"name": f"events.{n}", "type": "topic", **durable} for n in range(exchanges)],
        "queues": [{"name": f"service.{n}", **durable} for n in range(queues)],
        "policies": [
            {"name": f"cap-{n}", "pattern": f"{n}$", "apply-to": "queues", "definition": {"max-length": 1000}}
            for n in range(policies)
        ],
        "bindings": [
            {
                "source": f"events.{n % exchanges}",
                "destination": f"service.{n % queues}",
                "destination_type": "queue",
                "routing_key": f"event.{n}",
                "arguments": {},
            }
            for n in range(objects - queues - exchanges - policies)
        ],
    }


def _measure_imports(broker: TestBroker, path: Path, objects: int, rounds: int) -> list[Result]:
    from tests.support.messages.dead_letters import register_test_broker

    name = register_test_broker(broker).name

    def request(method: str, endpoint: str, body: bytes | None = None) -> None:
        requests.request(
            method,
            f"{broker.management}/api/{endpoint}",
            data=body,
            auth=(broker.username, broker.password),
            headers={"Content-Type": "application/json"},
            timeout=_TIMEOUT_S,
        ).raise_for_status()

    def run_definitions_command(verb: str, vhost: str) -> None:
        """Exits with 1 if the broker doesn't match the file."""
        call_command("definitions", verb, name, str(path), "--vhost", vhost, stdout=io.StringIO(), stderr=io.StringIO())

    imports: dict[str, Callable[[str], None]] = {
        "RabbitMQ": lambda vhost: request("POST", f"definitions/{vhost}", path.read_bytes()),
        "Warren": lambda vhost: run_definitions_command("import", vhost),
    }
    seconds: dict[str, list[float]] = {"RabbitMQ": [], "Warren": [], "diff": [], "export": []}

    def run_timed(label: str, run: Callable[..., None], *arguments: str) -> None:
        start = time.perf_counter()
        run(*arguments)
        seconds[label].append(time.perf_counter() - start)

    for number in range(rounds):
        # Alternate who goes first.
        for label in sorted(imports, reverse=bool(number % 2)):
            vhost = broker.make_vhost("definitions-bench")
            try:
                run_timed(label, imports[label], vhost)
                run_timed("diff", run_definitions_command, "diff", vhost)
                run_timed("export", request, "GET", f"definitions/{vhost}")
            finally:
                request("DELETE", f"vhosts/{vhost}")
    median = {label: statistics.median(values) for label, values in seconds.items()}
    what = f"{objects:,} objects on {broker.version}"
    return [
        Result(f"Import of {what}", median["Warren"], "s", "RabbitMQ's import", median["RabbitMQ"]),
        Result(f"Diff of {what}", median["diff"], "s", "RabbitMQ's export", median["export"]),
    ]
