"""The checks of a broker's settings that the form (dashboard.forms.broker) and the API share.

Secrets go one way. A field that is left blank keeps what is stored, but only while it would be sent to the same place
under the same protection: otherwise whoever may edit a broker could have its password sent to a host of theirs.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from brokers.rabbitmq.endpoint import addresses_in, port_of, split_url
from brokers.rabbitmq.errors import BadEndpointError
from brokers.registry.credentials import SECRETS
from brokers.registry.services import validate
from brokers.registry.settings import COLUMNS, BrokerInput

# A form that nobody has filled in.
BLANK = BrokerInput(name="", management_url="")
# Ends of the names of settings that are addresses.
_ADDRESSES = ("_url", "_urls")
# A stored secret goes with what it belongs to.
_OWNERS = {
    "client_key_pem": "client_cert_pem",
    "prometheus_password": "prometheus_username",
    "acting_password": "acting_username",
}
_MISSING = {
    "password": "Enter the user's password.",
    "token": "Enter the token.",
    "prometheus_password": "Enter the Prometheus password.",
    "acting_password": "Enter the management user's password.",
}


@dataclass(frozen=True, slots=True)
class EnteredBroker:
    """A broker as a person wants it. `typed` names the secrets that were typed; the others are the stored ones."""

    broker: BrokerInput
    typed: frozenset[str] = frozenset()
    by_token: bool = False


def enter(before: BrokerInput, values: Mapping[str, Any], by_token: bool | None = None) -> EnteredBroker:
    """Lay what was entered over a broker as it is (a new one: BLANK); a secret that is left blank stays.

    `by_token` is the way to sign in; None: as what was entered tells.
    """
    values = {name: _tidy(name, value) for name, value in values.items()}
    typed = frozenset(name for name in SECRETS if values.get(name))
    if by_token is None:
        by_token = "token" in typed or (bool(before.token) and not (values.get("username") or "password" in typed))
    settings: dict[str, Any] = {name: value for name, value in values.items() if name in typed or name in COLUMNS}
    after = replace(before, **settings)
    gone = ["username", "password"] if by_token else ["token"]
    gone += [secret for secret, owner in _OWNERS.items() if secret not in typed and not getattr(after, owner)]
    left: dict[str, Any] = dict.fromkeys(gone, "")
    return EnteredBroker(replace(after, **left), typed, by_token)


def problems(entered: EnteredBroker, before: BrokerInput | None = None, broker_id: int | None = None) -> dict[str, str]:
    """Return a sentence for each field that cannot be used; empty where all can. Reads the names that are taken.

    `before` is the broker as it is stored, where one is edited.
    """
    errors = validate(entered.broker, broker_id)
    if not entered.broker.name.isprintable():
        errors["name"] = "The name can't contain line breaks or control characters."
    return {**sign_in_problems(entered, before), **errors, **_client_problems(entered.broker)}


def sign_in_problems(entered: EnteredBroker, before: BrokerInput | None) -> dict[str, str]:
    """Say what is missing to sign in, and where a stored secret may not be used for what was entered. Pure."""
    after = entered.broker
    errors: dict[str, str] = {}
    if not entered.by_token and not after.username:
        errors["username"] = "Enter the username."
    needed = ["token" if entered.by_token else "password"]
    for name in ("prometheus_password", "acting_password"):
        if getattr(after, _OWNERS[name]):
            needed.append(name)
        elif getattr(after, name):
            errors[_OWNERS[name]] = "Enter the username for this password."
    for name in needed:
        if not getattr(after, name):
            errors[name] = _MISSING[name]
        elif name not in entered.typed and before is not None and (place := moved(before, after, name)):
            errors[name] = f"Enter the {name.rpartition('_')[2]} again. {place}"
    return errors


def moved(before: BrokerInput, after: BrokerInput, name: str) -> str:
    """Say why a stored secret must not be used for what was entered; empty where it may. `name` is the setting's."""
    if origin(after.management_url) != origin(before.management_url):
        return "Warren doesn't send saved credentials to a different URL."
    origins = {origin(address) for address in (before.management_url, *before.prometheus_urls)}
    if any(origin(address) not in origins for address in after.prometheus_urls):
        return "Warren doesn't send saved credentials to a different Prometheus host."
    if set(_amqp_places(after, name)) - set(_amqp_places(before, name)):
        return "Warren doesn't send saved credentials to a different AMQP URL."
    if before.verify_tls and not after.verify_tls:
        return "Warren doesn't send saved credentials after certificate verification is disabled."
    authorities = ["ca_pem"] if after.verify_tls and after.ca_pem else []
    if name == "prometheus_password":
        authorities.append("prometheus_ca_pem")
    if any(getattr(after, field).strip() != getattr(before, field).strip() for field in authorities):
        return "Warren doesn't send saved credentials after the CA certificate changes."
    return ""


def goes_elsewhere(before: BrokerInput | None, after: BrokerInput) -> bool:
    """Tell whether an address was entered that is not stored: whoever enters one sees what answers there. Pure."""
    return bool(_addresses(after) - (_addresses(before) if before else frozenset()))


def _addresses(broker: BrokerInput) -> frozenset[str]:
    addresses = (broker.management_url, *broker.prometheus_urls, *broker.amqp_urls)
    return frozenset(f"{origin(url)}{urlsplit(url).path.rstrip('/')}" for url in addresses)


def origin(address: str) -> tuple[str, str, int]:
    """Return scheme, host and port of an address as the client takes it: where a secret would go, and how hidden."""
    try:
        parts = urlsplit(split_url(address)[0])
    except BadEndpointError:
        return "", address, 0
    return parts.scheme, (parts.hostname or "").rstrip("."), port_of(parts)


def _amqp_places(broker: BrokerInput, name: str) -> tuple[str, ...]:
    """Return the entered AMQP addresses that a secret is sent to: the acting user's, or the watching one's."""
    sent = "acting_password" if broker.acting_username else "token" if broker.token else "password"
    return broker.amqp_urls if name == sent else ()


def _tidy(name: str, value: object) -> object:
    """Return what was entered without blanks around it, which passwords keep, and with plain line ends."""
    if isinstance(value, str) and not name.endswith("password"):
        return value.replace("\r\n", "\n").strip()
    return tuple(addresses_in("\n".join(value))) if isinstance(value, list | tuple) else value


def _client_problems(broker: BrokerInput) -> dict[str, str]:
    """Check that the client certificate and its key are both there or both not, and belong together."""
    if not broker.client_cert_pem:
        return {"client_key_pem": "Enter the client certificate for this key."} if broker.client_key_pem else {}
    if not broker.client_key_pem:
        return {"client_key_pem": "Enter the certificate's private key."}
    form = (Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    try:
        certificate = x509.load_pem_x509_certificates(broker.client_cert_pem.encode())[0]
        private = load_pem_private_key(broker.client_key_pem.encode(), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return {"client_key_pem": "Invalid key. Enter a PEM key without a passphrase."}
    if private.public_key().public_bytes(*form) != certificate.public_key().public_bytes(*form):
        return {"client_key_pem": "The key does not match the certificate."}
    return {}
