"""The broker CPU time of the checks that keep reads harmless, on a node with the production profile and 1 GB."""

import argparse
import time
from collections.abc import Callable
from urllib.parse import urlsplit

from django.core.management import call_command

from benchmarks.support import cpu
from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_production_broker

_MEASURED_S = 8


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=100, help="collected quorum queues")


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-checks-") as folder, run_production_broker(folder / "rabbitmq") as server:
        set_up_django(folder, "WARNING")
        call_command("migrate", verbosity=0)
        checks = _prepare_checks(server, options.queues)
        pid = cpu.find_listening_pid(urlsplit(server.management).port)
        idle = cpu.measure_idle_cpu(pid, 10)
        print(
            f"RabbitMQ {server.version} uses {idle * 1000:.0f} ms/s and {cpu.read_resident_mb(pid):.0f} MB when idle."
        )
        for name, check in checks.items():
            print(f"  {name:<20}{_measure_ms(pid, idle, check):7.1f} ms, then {cpu.read_resident_mb(pid):.0f} MB")


def _measure_ms(pid: int, idle: float, check: Callable[[], object]) -> float:
    began = time.monotonic()
    before = cpu.read_cpu_seconds(pid)
    count = 0
    while (seconds := time.monotonic() - began) < _MEASURED_S:
        check()
        count += 1
    return (cpu.read_cpu_seconds(pid) - before - idle * seconds) * 1000 / count


def _prepare_checks(server: TestBroker, queues: int) -> dict[str, Callable[[], object]]:
    from brokers.messages.follow.collecting.monitor import check_collected_queues
    from dashboard.cluster.queries.own_objects import fetch_own_objects
    from dashboard.messages.actions.policy_sync import sync_limit_policies
    from tests.messages.auto_scans.site import poll_now
    from tests.support.messages.collecting import confirm_collecting
    from tests.support.messages.dead_letters import register_test_broker

    broker = register_test_broker(server)
    vhost = server.make_vhost()
    names = [f"orders{number}.dlq" for number in range(queues)]
    with server.connect(vhost) as connection:
        channel = connection.channel()
        for name in names:
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
            channel.queue_bind(name, "amq.direct", name)
            confirm_collecting(broker, vhost, name)
    time.sleep(10)
    poll_now(broker.pk)
    return {
        "Collected queues": lambda: check_collected_queues(broker.pk),
        "Delivery limit policies": lambda: sync_limit_policies(broker.pk),
        "Warren's objects": lambda: fetch_own_objects(broker),
    }
