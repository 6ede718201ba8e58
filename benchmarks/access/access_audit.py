"""Measures the permission audit and the access pages for a large broker.

Uses a temporary database and a simulated broker, and prints a table. Every user has permissions in every vhost.
"""

import argparse
import resource
import statistics
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from django.core.management import call_command

from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.simulated.large_definitions import generate_definitions

PAGES = {
    "matrix": "",
    "matrix, filtered": "?find_user=billing",
    "question": "?operation=basic.publish&user={user}&exchange=orders&routing_key=eu&vhost=tenant-1",
    "user": "/user?name={user}",
    "vhost": "/vhost?name=tenant-1",
    "queue": "/object?vhost=tenant-1&queue=orders.created",
    "findings": "/findings",
}
TIMES = 15


def add_arguments(parser: argparse.ArgumentParser) -> None:
    for name, usual in (("users", 500), ("vhosts", 200), ("objects", 10_000), ("erlang", 27)):
        parser.add_argument(f"--{name}", type=int, default=usual)


def run(options: argparse.Namespace) -> None:
    print(f"{options.users:,} users x {options.vhosts:,} vhosts x {options.objects:,} objects, Erlang {options.erlang}")
    with working_folder("warren-bench-") as folder:
        set_up_django(folder, "WARNING")
        call_command("migrate", verbosity=0)
        call_command("collectstatic", verbosity=0, interactive=False)
        _measure_audit(generate_definitions(options.users, options.vhosts, options.objects), str(options.erlang))


def _measure_audit(told: dict[str, Any], erlang: str) -> None:
    from django.test import Client

    from dashboard.access.queries.findings_cache import wait_for_findings
    from dashboard.access.queries.permission_cache import get_cached_permission_index
    from dashboard.access.queries.user_or_vhost import build_vhost_permission_table
    from dashboard.accounts.rights import Role
    from tests.support.builders import make_broker, make_user
    from tests.support.simulated.cluster import simulated_cluster

    with simulated_cluster() as cluster:
        cluster.refuses["/api/definitions"] = (200, told)
        cluster.overview = {"erlang_version": erlang}
        broker = make_broker(management_url=cluster.url())
        index = _run_timed("read the permissions", lambda: get_cached_permission_index(broker).value)
        findings = _run_timed("find what is wrong", lambda: wait_for_findings(index, 600))
        _run_timed(
            "count what each expression opens",
            lambda: [build_vhost_permission_table(index, one, "") for one in index.by_vhost],
        )
        print(f"{'findings':34} {len(findings):>9,}")
        client = Client(headers={"host": "localhost"})
        client.force_login(make_user("olga", Role.OPERATOR))
        user = quote(told["users"][0]["name"])
        for name, path in PAGES.items():
            address = f"/brokers/{broker.pk}/access{path.format(user=user)}"
            times, worked = [], time.process_time()
            for _ in range(TIMES):
                begun = time.perf_counter()
                assert client.get(address).status_code == 200, address
                times.append((time.perf_counter() - begun) * 1000)
            cpu = (time.process_time() - worked) / TIMES * 1000
            print(
                f"{f'page: {name}':34} {statistics.median(times):>9,.0f} ms (longest {max(times):,.0f}, CPU {cpu:,.0f})"
            )
    print(f"{'memory at most':34} {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024:>9,.0f} MiB")


def _run_timed(name: str, run: Callable[[], Any]) -> Any:
    begun, worked = time.perf_counter(), time.process_time()
    found = run()
    took, cpu = time.perf_counter() - begun, time.process_time() - worked
    print(f"{name:34} {took:>9.2f} s  ({cpu:.2f} s of CPU)", flush=True)
    return found
