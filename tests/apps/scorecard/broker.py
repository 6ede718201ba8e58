"""Starts the broker of a setup, with a user for each workload."""

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from tests.apps.scorecard.application import Environment
from tests.apps.scorecard.workload import Setup, Workload
from tests.support.rabbitmq.brokers import ProductionBroker, TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.rabbitmq.production_profile import build_node_options
from tests.support.servers.balancer import run_balancer
from tests.support.servers.certificates import make_certificate
from tests.support.warren.dashboard_server import free_port


@contextmanager
def start_broker(
    version: str, workloads: Sequence[Workload], folder: Path, *, event_exchange: bool = False
) -> Iterator[Environment]:
    setup = workloads[0].setup
    folder.mkdir(parents=True, exist_ok=True)
    if setup.install:
        setup.install()
    with ExitStack() as stack:
        cluster = LocalCluster(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="scorecard-"))), version)
        stack.callback(cluster.stop)
        mqtt_port = free_port()
        plugins = [*setup.plugins, "rabbitmq_event_exchange"] if event_exchange else [*setup.plugins]
        broker = _start_nodes(cluster, setup, _build_config(setup, cluster.folder, mqtt_port), plugins)
        amqp_port = cluster.nodes[0].amqp_port
        if setup.has_balancer:
            amqp_port, management_port = stack.enter_context(run_balancer(cluster.nodes))
            broker = replace(broker, management=f"http://127.0.0.1:{management_port}")
        environment = Environment(cluster, broker, amqp_port, mqtt_port, folder)
        stack.callback(environment.stop)
        for vhost in {workload.vhost for workload in workloads}:
            broker.add_vhost(vhost)
        for workload in workloads:
            environment.add_user(workload.team, workload.vhost)
        yield environment


def _build_config(setup: Setup, folder: Path, mqtt_port: int) -> dict[str, object]:
    config = {"cluster_name": "production", **setup.config}
    if "rabbitmq_mqtt" in setup.plugins:
        config["mqtt.listeners.tcp.1"] = f"127.0.0.1:{mqtt_port}"
    if setup.certificate_days:
        pair = make_certificate("production", "127.0.0.1", days=(-1, setup.certificate_days))
        config["listeners.ssl.1"] = f"127.0.0.1:{free_port()}"
        for name, text in (("certfile", pair.cert_pem), ("keyfile", pair.key_pem)):
            (folder / name).write_text(text)
            config[f"ssl_options.{name}"] = folder / name
    return config


def _start_nodes(cluster: LocalCluster, setup: Setup, config: dict[str, object], plugins: list[str]) -> TestBroker:
    if setup.is_production:
        options = build_node_options(prometheus=True, config=config)
    else:
        options = {"config": "\n".join(f"{key} = {value}" for key, value in config.items()), "plugins": ()}
    broker = cluster.start(setup.nodes, config=options["config"], plugins=[*options["plugins"], *plugins])
    for number in range(1, setup.nodes + 1):
        cluster.ctl("await_startup", number=number)
    if setup.is_production:
        broker = ProductionBroker(**vars(broker))
        broker.set_up()
    return broker
