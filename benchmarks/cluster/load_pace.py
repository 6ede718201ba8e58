"""Compares the clients of `warren load` with pika.

Takes one minute. Each client has a producer and a consumer process, and uses transient 100 B messages, a classic queue
and automatic acknowledgments. On a quiet machine, a client that uses much less than a core is not the bottleneck. "per
core" is the received rate divided by the client's CPU share, which estimates the client's maximum rate.
"""

import argparse
import multiprocessing
import time
from concurrent.futures import ProcessPoolExecutor

from benchmarks.cluster.probe_broker import temporary_vhost
from brokers.cluster.probe.load import processes
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters, compute_histogram_buckets
from tests.support.rabbitmq.brokers import TestBroker

QUEUE = "plain"


def _publish(broker: TestBroker, load: LoadTestSettings, begins: float) -> ClientCounters:
    with broker.connect(load.vhost) as connection:
        channel, sent, padding = connection.channel(), 0, bytes(load.size - 8)
        time.sleep(max(0, begins - time.monotonic()))
        cpu_s = time.process_time()
        while (elapsed_s := time.monotonic() - begins) < load.seconds:
            if load.rate and sent > elapsed_s * load.rate:
                time.sleep(0.001)
            else:
                channel.basic_publish("", QUEUE, time.monotonic_ns().to_bytes(8) + padding)
                sent += 1
        return ClientCounters(sent=sent, cpu_s=time.process_time() - cpu_s)


def _consume(broker: TestBroker, load: LoadTestSettings, begins: float) -> ClientCounters:
    latencies = []

    def record_latency(_channel: object, _method: object, _properties: object, body: bytes) -> None:
        latencies.append(time.monotonic_ns() - int.from_bytes(body[:8]))

    with broker.connect(load.vhost) as connection:
        connection.channel().basic_consume(QUEUE, record_latency, auto_ack=True)
        cpu_s = time.process_time()
        while time.monotonic() < begins + load.seconds:
            connection.process_data_events(0.01)
        tally = ClientCounters(cpu_s=time.process_time() - cpu_s)
        tally.deliveries.update(compute_histogram_buckets(latencies))
        return tally


def _run_pika_load(broker: TestBroker, load: LoadTestSettings) -> ClientCounters:
    broker.api("PUT", f"queues/{load.vhost}/{QUEUE}", {"durable": True})
    with ProcessPoolExecutor(2, multiprocessing.get_context("fork")) as pool:
        begins = time.monotonic() + 1
        clients = [pool.submit(client, broker, load, begins) for client in (_publish, _consume)]
        producer, consumer = (client.result() for client in clients)
    broker.api("DELETE", f"queues/{load.vhost}/{QUEUE}")
    return ClientCounters(sent=producer.sent, deliveries=consumer.deliveries, cpu_s=max(producer.cpu_s, consumer.cpu_s))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--rates", type=int, nargs="+", default=[1_000, 10_000, 25_000, 50_000, 0], help="0: no limit")


def run(options: argparse.Namespace) -> None:
    with temporary_vhost() as (broker, endpoint, address):
        print("    rate  client    sent/s  received/s    p50 ms    p99 ms  busiest client  per core")
        for rate in options.rates:
            load, warren = (
                LoadTestSettings(address.vhost, rate=rate, seconds=options.seconds, auto_ack=True),
                ClientCounters(),
            )
            for second in processes.generate_load(endpoint, address.url, load):
                warren.add(second)
            for name, tally in (("warren", warren), ("pika", _run_pika_load(broker, load))):
                total = tally.compute_metrics(load.seconds, with_confirms=False)
                print(
                    f"{rate or 'no limit':>8}  {name:6}{total.sent / load.seconds:10,.0f}"
                    f"{total.received / load.seconds:12,.0f}{total.p50_ms!s:>10}{total.p99_ms!s:>10}"
                    f"{total.client_cpu:16.0%}{total.received / tally.cpu_s:10,.0f}",
                    flush=True,
                )
