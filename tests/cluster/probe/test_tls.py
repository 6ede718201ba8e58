"""Probe and load test over TLS, which a relay in front of a real broker terminates."""

import logging
import select
import socket
import socketserver
import threading
from dataclasses import replace

import pytest

from brokers.cluster.probe import flow, services
from brokers.cluster.probe.load import processes
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.rabbitmq.amqp.address import build_address_from_url, parse_host_and_port
from brokers.registry.services import get_broker_endpoint
from tests.support.messages.dead_letters import register_test_broker
from tests.support.servers.certificates import make_certificate, make_server_context

pytestmark = [pytest.mark.slow, pytest.mark.django_db, pytest.mark.amqp10]


@pytest.fixture
def secured(any_broker, tmp_path):
    """A broker whose AMQP URL points to a TLS relay."""
    authority = make_certificate("authority", authority=True)
    context = make_server_context(tmp_path, make_certificate("relay", "127.0.0.1", signed_by=authority))

    def relay(request, *_):
        with (
            context.wrap_socket(request, server_side=True) as client,
            socket.create_connection(parse_host_and_port(any_broker.amqp)) as broker,
        ):
            while True:
                source = select.select([client, broker], [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                (broker if source is client else client).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), relay) as server:
        # A client that distrusts the certificate breaks the handshake, which the server would print.
        server.handle_error = lambda *_: logging.getLogger(__name__).info("The relay lost a connection.")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        row = register_test_broker(any_broker)
        row.amqp_urls, row.ca_pem = f"amqps://127.0.0.1:{server.server_address[1]}", authority.cert_pem
        yield row
        server.shutdown()


def test_probes_and_load_tests_use_tls(any_broker, vhost, secured):
    for protocol in flow.PROTOCOLS if any_broker.release >= (4,) else flow.PROTOCOLS[:1]:
        (result,) = services.probe_broker(secured, services.ProbeSettings(vhost, "classic", protocol))
        assert (result.detail, result.tls) == ("", True)
    assert list(
        processes.generate_load(
            get_broker_endpoint(secured), secured.amqp_urls, LoadTestSettings(vhost, rate=10, seconds=1)
        )
    )


def test_probe_rejects_an_untrusted_certificate(vhost, secured):
    result = flow.run_probe(
        build_address_from_url(replace(get_broker_endpoint(secured), ca_pem=""), secured.amqp_urls, vhost), "classic"
    )
    assert result.failed is flow.Step.CONNECT
    assert "certificate" in result.detail
