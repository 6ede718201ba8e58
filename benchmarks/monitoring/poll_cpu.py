"""CPU time of a whole poll, from request to stored row, with and without incremental parsing.

A simulated broker has 10,000 queues, of which 1%, 10% or 50% change between polls. Its responses are prepared before
each poll. Each measured poll reads the depths of all queues, and no definitions.
"""

import argparse
import os
import random
import statistics
import tempfile
import time
from pathlib import Path
from unittest.mock import patch

import django

from benchmarks.support.baseline import (
    ROOT,
    add_against_argument,
    call_in_checkout,
    list_importable_checkouts,
)
from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.incremental_parser import IncrementalParser
from tests.support.simulated.cluster import SimulatedCluster, SimulatedNode

_BUSY_SHARES = (0.01, 0.1, 0.5)


class _PreparedCluster(SimulatedCluster):
    """Repeats its responses until `prepare` is called, and groups lines by metric as RabbitMQ does."""

    def __init__(self) -> None:
        super().__init__()
        self._prepared: dict[str, tuple[int, str, bytes]] = {}
        self.unprepared = 0

    def prepare(self) -> None:
        (node,) = self.nodes.values()
        self._prepared = {
            target: self._build_response(node, target) for target in self._prepared if "/metrics" in target
        }
        self.unprepared = 0

    def build_response(self, node: SimulatedNode, target: str) -> tuple[int, str, bytes]:
        if target not in self._prepared:
            self.unprepared += "/metrics" in target or "/queues" in target
            self._prepared[target] = self._build_response(node, target)
        return self._prepared[target]

    def _build_overview(self, node: SimulatedNode) -> dict[str, object]:
        if not self.overview:
            self.overview = super()._build_overview(node)
        return self.overview

    def _build_response(self, node: SimulatedNode, target: str) -> tuple[int, str, bytes]:
        status, content_type, body = super().build_response(node, target)
        if "/metrics" in target:
            body = b"".join(sorted(body.splitlines(keepends=True), key=lambda line: line.partition(b"{")[0]))
        return status, content_type, body


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--polls", type=int, default=12)


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(prefix="warren-poll-") as name:
        folder = Path(name)
        print(f"{'median ms':<12}", *(f"{share:>5.0%} busy" for share in _BUSY_SHARES))
        runs = [(label, root, False) for label, root in list_importable_checkouts(options.against, folder).items()]
        for label, root, is_plain in (*runs, ("plain parser", ROOT, True)):
            data = tempfile.mkdtemp(dir=folder)
            medians = call_in_checkout(root, _measure_polls, data, options.queues, options.polls, is_plain)
            print(f"{label:<12}", *(f"{ms:>10.0f}" for ms in medians), flush=True)


def _measure_polls(folder: str, queues: int, polls: int, is_plain: bool) -> list[float]:
    if is_plain:
        patch.object(IncrementalParser, "parse_samples", staticmethod(exposition.parse_samples)).start()
    os.environ |= {"DJANGO_SETTINGS_MODULE": "dashboard.settings", "WARREN_DATA_DIR": folder}
    django.setup()
    from django.core.management import call_command

    from brokers.polling import claims, poll
    from brokers.polling.models import PollState
    from brokers.registry import services
    from brokers.registry.settings import BrokerInput

    try:
        from tests.support.warren.polls import fetch_and_store
    except ImportError:  # a checkout of 1.x
        fetch_and_store = poll.poll_broker

    call_command("migrate", verbosity=0)
    chance, medians, failures = random.Random(1), [], []
    with _PreparedCluster() as cluster:
        declared = [cluster.declare(f"bench.{n % 97:02d}.queue-{n:05d}", consumers=1) for n in range(queues)]
        broker = services.add_broker(BrokerInput(name="a", management_url=cluster.url(), username="a", password="a"))
        PollState.objects.get_or_create(broker=broker)
        for share in _BUSY_SHARES:
            busy, took = chance.sample(declared, int(share * queues)), []
            while len(took) < polls:
                for queue in busy:
                    queue.ready = chance.randrange(200)
                    queue.published[queue.node] += chance.randrange(1, 50)
                    queue.acked[queue.node] += chance.randrange(1, 50)
                cluster.prepare()
                PollState.objects.update(next_due_ms=0, claimed_until_ms=0, pace=b"")
                claim = claims.claim_poll(broker.id, time.time_ns() // 1_000_000)
                assert claim is not None
                began = time.process_time()
                outcome = fetch_and_store(broker.id, claim.token)
                spent_ms = (time.process_time() - began) * 1000
                if outcome is not poll.PollOutcome.STORED:
                    # On a busy machine, building a response for the first time can exceed the poll's timeout.
                    state = vars(PollState.objects.get(broker=broker))  # 1.0 calls the field `error_sentence`.
                    failures.append((outcome, state.get("error_detail", state.get("error_sentence"))))
                    assert len(failures) < 5, failures
                elif not cluster.unprepared:
                    took.append(spent_ms)
            medians.append(statistics.median(took))
    return medians
