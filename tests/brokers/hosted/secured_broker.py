"""A real broker that accepts tokens from npm's oidc-provider, and client certificates from a private CA."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import jwt
import requests
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from dashboard.demo.local_rabbitmq import reserve_free_ports
from tests.accounts.sso.provider import SECRET, Provider
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import scale_timeout

MONITOR_SCOPE = "rabbitmq.tag:monitoring rabbitmq.read:*/*/*"
FULL_SCOPE = f"{MONITOR_SCOPE} rabbitmq.tag:policymaker rabbitmq.write:*/*/* rabbitmq.configure:*/warren.*"


@dataclass(frozen=True)
class SecuredBroker:
    """`amqps` requires a client certificate. The user `client` has no password and is named after that certificate."""

    broker: TestBroker
    provider: Provider
    amqps: str
    folder: Path

    def oauth(self, scope: str = FULL_SCOPE) -> dict[str, Any]:
        """Return the broker settings for OAuth 2 client credentials."""
        return {
            "management_url": self.broker.management,
            "oauth_url": f"{self.provider.url}/token",
            "oauth_client_id": "client_secret_basic",
            "oauth_client_secret": SECRET,
            "oauth_scope": scope,
            "oauth_parameters": "resource=urn:rabbitmq",
        }

    def certificate(self) -> dict[str, Any]:
        """Return the broker settings for signing in to AMQP with the certificate."""
        return {
            "management_url": self.broker.management,
            "username": self.broker.username,
            "password": self.broker.password,
            "amqp_urls": (self.amqps,),
            "ca_pem": (self.folder / "ca.pem").read_text(),
            "client_cert_pem": (self.folder / "client.pem").read_text(),
            "client_key_pem": (self.folder / "client.key").read_text(),
            "amqp_external": True,
        }


def create_private_ca(folder: Path) -> None:
    """Write a CA, and a server and a client certificate, as most tutorials do: without keyUsage."""
    (folder / "extensions").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1")
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    commands = [f"req -x509 {key} -keyout ca.key -out ca.pem -subj /CN=Shop-CA"]
    for name in ("server", "client"):
        commands += [
            f"req {key} -keyout {name}.key -out {name}.csr -subj /CN={name}",
            f"x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out {name}.pem -extfile extensions",
        ]
    for command in commands:
        subprocess.run(["openssl", *command.split()], cwd=folder, check=True, capture_output=True)


@contextmanager
def secured_broker(folder: Path, version: str = "4.2") -> Iterator[SecuredBroker]:
    create_private_ca(folder)
    provider = Provider(folder)
    provider.start()
    try:
        key = jwt.PyJWK(requests.get(f"{provider.url}/jwks", timeout=scale_timeout(60)).json()["keys"][0])
        (folder / "signing.pem").write_bytes(key.key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
        [port] = reserve_free_ports(1)
        config = f"""
auth_backends.1 = internal
auth_backends.2 = rabbit_auth_backend_oauth2
auth_oauth2.resource_server_id = rabbitmq
auth_oauth2.signing_keys.{key.key_id} = {folder}/signing.pem
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL
ssl_cert_login_from = common_name
listeners.ssl.1 = 127.0.0.1:{port}
ssl_options.cacertfile = {folder}/ca.pem
ssl_options.certfile = {folder}/server.pem
ssl_options.keyfile = {folder}/server.key
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = true
"""
        plugins = ["rabbitmq_auth_backend_oauth2", "rabbitmq_auth_mechanism_ssl"]
        with run_own_broker(version, folder / "node", config=config, plugins=plugins) as broker:
            broker.api("PUT", "users/client", {"password_hash": "", "tags": ""})
            broker.api("PUT", "permissions/%2F/client", {"configure": r"^warren\.", "write": ".*", "read": ".*"})
            yield SecuredBroker(broker, provider, f"amqps://127.0.0.1:{port}", folder)
    finally:
        provider.stop()
