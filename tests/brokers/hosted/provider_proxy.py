"""Loopback stand-ins for a hosting provider's HTTPS endpoints, in front of real nodes."""

import socket
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import requests

from dashboard.demo.local_rabbitmq import LocalBroker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.waiting import scale_timeout


@dataclass
class ProviderProxy:
    """The stand-ins' CA certificate, and the Prometheus URLs that they have passed scrapes on to."""

    ca_pem: str
    scraped: set[str] = field(default_factory=set)


@contextmanager
def run_provider_proxy(
    folder: Path, routes: Mapping[tuple[str, int], LocalBroker | TestBroker]
) -> Iterator[ProviderProxy]:
    """Serve each host and port from a loopback port. Meanwhile, no other name resolves in this process."""
    ca = make_certificate("Provider CA", authority=True)
    tls = make_server_context(folder, make_certificate("provider", *{host for host, _ in routes}, signed_by=ca))
    proxy = ProviderProxy(ca.cert_pem)
    getaddrinfo = socket.getaddrinfo
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        ports = {place: stack.enter_context(_serve(node, tls, proxy)) for place, node in routes.items()}

        def resolve(host: str, port: int, *args: Any, **options: Any) -> Any:
            if host != "127.0.0.1" and (host, port) not in ports:
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return getaddrinfo("127.0.0.1", ports.get((host, port), port), *args, **options)

        patch.setattr(socket, "getaddrinfo", resolve)
        yield proxy


@contextmanager
def _serve(node: LocalBroker | TestBroker, tls: ssl.SSLContext, proxy: ProviderProxy) -> Iterator[int]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            headers = {"Authorization": self.headers.get("Authorization")}
            is_scrape = self.path.startswith("/metrics")
            # The broker decides whether a scrape's credentials are valid.
            path = "/api/whoami" if is_scrape else self.path
            response = requests.get(node.management + path, headers=headers, timeout=scale_timeout(30))
            if is_scrape and response.ok:
                proxy.scraped.add(node.prometheus)
                response = requests.get(node.prometheus.removesuffix("/metrics") + self.path, timeout=scale_timeout(30))
            self.send_response(response.status_code)
            self.send_header("Content-Type", response.headers.get("Content-Type", "text/plain"))
            self.send_header("Content-Length", str(len(response.content)))
            self.end_headers()
            self.wfile.write(response.content)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()
