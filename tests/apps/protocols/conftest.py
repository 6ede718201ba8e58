"""A RabbitMQ 4.3 node with the protocols' plugins, and the client libraries."""

import importlib
import sys

import pytest

from tests.support.installs.downloads import UnavailableError, install_once, run_installer, skip_unavailable
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.warren.dashboard_server import free_port

# Not in requirements-dev.txt, because Proton needs a C compiler.
LIBRARIES = ("python-qpid-proton==0.40.0", "paho-mqtt==2.2.0", "stomp.py==9.0.0", "websocket-client==1.8.0")


@pytest.fixture
def clients(monkeypatch):
    pip = (sys.executable, "-m", "pip", "install", "--no-deps", *LIBRARIES, "--target")
    name = "-".join((sys.implementation.cache_tag, *LIBRARIES))
    try:
        monkeypatch.syspath_prepend(install_once(f"apps/{name}", lambda folder: run_installer(*pip, folder)))
    except UnavailableError as error:
        skip_unavailable(str(error))
    return importlib.import_module("tests.apps.protocols.clients")


@pytest.fixture(scope="module")
def ports():
    return {"mqtt": free_port(), "stomp": free_port()}


@pytest.fixture(scope="module")
def node(ports, tmp_path_factory):
    config = "\n".join(f"{name}.listeners.tcp.1 = 127.0.0.1:{port}" for name, port in ports.items())
    plugins = ["rabbitmq_mqtt", "rabbitmq_stomp"]
    with run_own_broker("4.3", tmp_path_factory.mktemp("protocols") / "node", config=config, plugins=plugins) as broker:
        yield broker
