"""CPU time that a poll of a real broker costs Warren and the broker, including all background checks.

The versions take turns polling one broker, each with one channel and no polling budget. The
broker's cost is its CPU time above that of the idle periods before and after a turn.
"""

from __future__ import annotations

import argparse
import statistics
import time
from urllib.parse import urlsplit

import requests

from benchmarks import cpu
from benchmarks.baseline import add_against_argument
from benchmarks.side_by_side import lift_budgets, measure_polls, run_side_by_side
from tests.alerts.receivers import http_receiver
from tests.support.dashboard_server import DashboardServer


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--seconds", type=int, default=150, help="the length of a turn")
    parser.add_argument("--rounds", type=int, default=2)


def run(options: argparse.Namespace) -> None:
    with http_receiver() as receiver, run_side_by_side(options.queues, options.against) as (broker, servers):
        pid = cpu.find_listening_pid(urlsplit(broker.management).port or 0)
        sessions = [server.api(server.token()) for server in servers]
        channel = {"name": "on-call", "kind": "webhook", "settings": {"url": receiver.url}, "fallback": True}
        for server, session in zip(servers, sessions, strict=True):
            session.post(f"{server.url}/api/v1/alerts/channels", json=channel, timeout=60).raise_for_status()
        lift_budgets(servers, options.seconds)
        for server, session in zip(servers, sessions, strict=True):
            _post(server, session, "pause")
        turns: list[list[dict[str, float]]] = [[] for _ in servers]
        idle, order = _measure_idle(pid, options.seconds), list(range(len(servers)))
        for _ in range(options.rounds):
            for index in order:
                _post(servers[index], sessions[index], "resume")
                began, before_s = time.monotonic(), cpu.read_cpu_seconds(pid)
                measured = measure_polls([servers[index]], options.seconds)
                seconds, spent_s = time.monotonic() - began, cpu.read_cpu_seconds(pid) - before_s
                _post(servers[index], sessions[index], "pause")
                idle_before, idle = idle, _measure_idle(pid, options.seconds)
                turn = {f"{name} ({unit})" if unit else name: value for (name, unit), (value,) in measured.items()}
                turn["broker CPU per poll (ms)"] = 1000 * (spent_s - seconds * (idle_before + idle) / 2) / turn["polls"]
                turns[index].append(turn)
            order.reverse()
    print(f"RabbitMQ {broker.version}, {options.queues:,} queues. Mean (each turn): this version, baseline, ratio")
    for name in turns[0][0]:
        values = [[turn[name] for turn in own] for own in turns]
        cells = [f"{statistics.mean(own):.0f} ({', '.join(f'{value:.0f}' for value in own)})" for own in values]
        ratios = [f"{sum(values[0]) / sum(other):.2f}" for other in values[1:]]
        print(f"{name:<46}", *(f"{cell:<22}" for cell in cells), *ratios)
    print(f"Notifications received: {len(receiver.requests)}")


def _post(server: DashboardServer, session: requests.Session, action: str) -> None:
    session.post(f"{server.url}/api/v1/brokers/1/{action}", timeout=60).raise_for_status()


def _measure_idle(pid: int, turn_s: int) -> float:
    time.sleep(5)  # The last poll may still be running.
    return cpu.measure_idle_cpu(pid, turn_s / 5)
