"""Defines a broker's settings in one place for the model, the form, the API and the HTTP client.

To add a setting, add a field here (or in `credentials.Secrets` if it is secret), a column in `models.Broker` and an
input on the settings page. To pass the setting to the HTTP client, also add a field with the same name to
`rabbitmq.endpoint.Endpoint`.
"""

from dataclasses import asdict, dataclass, fields
from typing import Annotated, Any

from pydantic import Field

from brokers.rabbitmq.endpoint import Endpoint, normalize_amqp_url, parse_http_url
from brokers.registry.credentials import SECRETS, Secrets, decrypt_secrets, encrypt_secrets
from brokers.registry.models import Broker

# The defaults and ranges of the polling budget: a nominal share of a CPU, and network traffic. The budget
# determines how often a large broker is polled (see brokers.polling.pacing.poll_schedule).
SHARE, SHARES_PERCENT = 0.02, (0.05, 50)
BYTES_PER_S, KB_S = 1_000_000, range(10, 100_001)
CADENCES_S = range(1, 301)


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class BrokerInput(Secrets):
    """A broker's settings, including secrets. The field descriptions and limits appear in the API schema."""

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
            description="Scales a large broker's polling intervals: halving it doubles them. It is not a CPU limit.",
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
    amqp_external: Annotated[
        bool, Field(description="Sign in to AMQP with the client certificate (SASL EXTERNAL).")
    ] = False
    oauth_url: Annotated[
        str,
        Field(
            max_length=2000,
            description="The OAuth 2 provider's token URL. If set, Warren signs in with client credentials.",
        ),
    ] = ""
    oauth_client_id: Annotated[str, Field(max_length=255)] = ""
    oauth_scope: Annotated[str, Field(max_length=10_000, description="The scopes to request, separated by spaces.")] = (
        ""
    )
    oauth_parameters: Annotated[
        str, Field(max_length=10_000, description="Extra parameters for the token request, one `name=value` per line.")
    ] = ""
    oauth_ca_pem: Annotated[
        str,
        Field(max_length=200_000, description="CA certificates for the provider. Defaults to the system's CAs."),
    ] = ""
    production: Annotated[
        bool, Field(description="Marks a production broker. Load tests require its name as confirmation.")
    ] = False
    taps_disabled: Annotated[bool, Field(description="Refuses new live taps, and stops running ones.")] = False


# The settings that are stored as plain columns of Broker.
COLUMNS = tuple(field.name for field in fields(BrokerInput) if field.name not in SECRETS)
# Empty OAuth 2 settings, for a broker that signs in another way.
NO_OAUTH: dict[str, Any] = {field.name: "" for field in fields(BrokerInput) if field.name.startswith("oauth_")}


def load_broker_settings(broker: Broker, secrets: Secrets | None = None) -> BrokerInput:
    """Return a broker's settings with `secrets`, or else its decrypted ones. Raises DecryptionError."""
    credentials = decrypt_secrets(broker) if secrets is None else secrets
    stored = {name: getattr(broker, name) for name in COLUMNS}
    # Stored URLs never contain credentials, but older ones may have an @ in the path, which would be misread as such.
    stored |= {name: text.replace("@", "%40") for name, text in stored.items() if name.endswith(("_url", "_urls"))}
    lists = {name: tuple(text.split()) for name, text in stored.items() if name.endswith("_urls")}
    return BrokerInput(**{**stored, **lists, **asdict(credentials)})


def apply_broker_settings(broker: Broker, settings: BrokerInput) -> None:
    """Copy the settings to a Broker instance without saving it. Raises BadEndpointError."""
    addresses = {
        "management_url": parse_http_url(settings.management_url)[0],
        "prometheus_urls": "\n".join(parse_http_url(url, default_ports={})[0] for url in settings.prometheus_urls),
        "amqp_urls": "\n".join(normalize_amqp_url(url) for url in settings.amqp_urls),
    }
    for name in COLUMNS:
        setattr(broker, name, addresses[name] if name in addresses else getattr(settings, name))
    broker.name = settings.name.strip()
    broker.sealed = encrypt_secrets(settings)
    # The unreachable status referred to the previous URL.
    broker.away = {}


def build_endpoint(settings: BrokerInput) -> Endpoint:
    """Build an Endpoint from a broker's settings. Raises BadEndpointError."""
    shared = {field.name: getattr(settings, field.name) for field in fields(Endpoint) if field.name != "verify"}
    return Endpoint(verify=settings.verify_tls, **shared)
