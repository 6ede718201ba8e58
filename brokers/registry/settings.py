"""The settings of a broker, each listed once: its row, the form, the API and the client's endpoint follow from them.

A new setting needs a line here (a secret one in `credentials.Secrets`), a column in `models.Broker`, and a place on the
settings page. The client gets it where `rabbitmq.endpoint.Endpoint` has a field of the same name.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, fields
from typing import Annotated

from pydantic import Field

from brokers.rabbitmq.endpoint import Endpoint, amqp_url, split_url
from brokers.registry.credentials import SECRETS, Secrets, seal, unseal
from brokers.registry.models import Broker

# What a broker's budget may be: percent of its time, and kilobytes a second on the wire. How often a large broker is
# polled follows from it (brokers.collect.pacing.poll_schedule).
SHARE, SHARES_PERCENT = 0.02, (0.05, 50)
BYTES_PER_S, KB_S = 1_000_000, range(10, 100_001)
CADENCES_S = range(1, 301)


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class BrokerInput(Secrets):
    """A broker as a person wants it, secrets included. Texts and bounds are what the API's description says."""

    name: Annotated[str, Field(max_length=200, description="One line, at most 80 characters.")]
    management_url: Annotated[str, Field(max_length=2000, examples=["https://rabbit.example.org:15671"])]
    prometheus_urls: Annotated[
        tuple[str, ...],
        Field(
            max_length=100,
            description="The nodes' Prometheus URLs. If empty, they are detected from the broker's listeners.",
        ),
    ] = ()
    username: Annotated[str, Field(max_length=255)] = ""
    verify_tls: Annotated[bool, Field(description="Verify the broker's certificate.")] = True
    ca_pem: Annotated[str, Field(max_length=200_000, description="CA certificates, in PEM format.")] = ""
    client_cert_pem: Annotated[str, Field(max_length=200_000, description="Client certificate, in PEM format.")] = ""
    cadence_s: Annotated[
        int,
        Field(
            strict=True, ge=CADENCES_S[0], le=CADENCES_S[-1], description="Polling interval in seconds, from 1 to 300."
        ),
    ] = 5
    budget_percent: Annotated[
        float,
        Field(
            strict=True,
            ge=SHARES_PERCENT[0],
            le=SHARES_PERCENT[1],
            description="Percentage of the broker's time that polling may use. Halving it doubles long intervals.",
        ),
    ] = 100 * SHARE
    budget_kb_s: Annotated[
        int,
        Field(
            strict=True,
            ge=KB_S[0],
            le=KB_S[-1],
            description="Polling traffic budget in kB/s. Values below 50 lengthen the intervals.",
        ),
    ] = BYTES_PER_S // 1000
    prometheus_username: Annotated[
        str, Field(max_length=255, description="Username for the Prometheus endpoints, if they require one.")
    ] = ""
    prometheus_ca_pem: Annotated[
        str,
        Field(max_length=200_000, description="CA certificates for Prometheus, in PEM format. Defaults to `ca_pem`."),
    ] = ""
    acting_username: Annotated[
        str,
        Field(
            max_length=255,
            description="The management user, used for messages and changes. Defaults to `username`.",
        ),
    ] = ""
    amqp_urls: Annotated[
        tuple[str, ...],
        Field(
            max_length=100,
            description="The nodes' AMQP URLs. If empty, they are detected from the broker's listeners.",
            examples=[["amqps://rabbit.example.org:5671"]],
        ),
    ] = ()
    production: Annotated[
        bool, Field(description="Marks a production broker. Load tests require its name as confirmation.")
    ] = False


# Those that are columns of the broker's row.
COLUMNS = tuple(field.name for field in fields(BrokerInput) if field.name not in SECRETS)


def input_of(broker: Broker, secrets: Secrets | None = None) -> BrokerInput:
    """Return a broker's settings as they are stored. Raises SealedError, unless `secrets` are given in their place."""
    credentials = unseal(broker) if secrets is None else secrets
    stored = {name: getattr(broker, name) for name in COLUMNS}
    # Credentials are never stored in an address. An @ in a path once was, and would be taken for their end.
    stored |= {name: text.replace("@", "%40") for name, text in stored.items() if name.endswith(("_url", "_urls"))}
    lists = {name: tuple(text.split()) for name, text in stored.items() if name.endswith("_urls")}
    return BrokerInput(**{**stored, **lists, **asdict(credentials)})


def store(broker: Broker, settings: BrokerInput) -> None:
    """Write settings into a broker's row, which is not saved yet. Raises BadEndpointError."""
    addresses = {
        "management_url": split_url(settings.management_url)[0],
        "prometheus_urls": "\n".join(split_url(url, default_ports={})[0] for url in settings.prometheus_urls),
        "amqp_urls": "\n".join(amqp_url(url) for url in settings.amqp_urls),
    }
    for name in COLUMNS:
        setattr(broker, name, addresses[name] if name in addresses else getattr(settings, name))
    broker.name = settings.name.strip()
    broker.sealed = seal(settings)
    # What was found out of the address of before.
    broker.away = {}


def endpoint(settings: BrokerInput) -> Endpoint:
    """Return where a broker is and how to sign in there. Raises BadEndpointError."""
    shared = {field.name: getattr(settings, field.name) for field in fields(Endpoint) if field.name != "verify"}
    return Endpoint(verify=settings.verify_tls, **shared)
