"""Validation of broker settings, shared by the broker form and the API.

Stored secrets are never shown, so leaving a secret's field blank keeps its current value. If the host or the TLS
settings change, however, the secret must be entered again. Without this rule, anyone who can edit a broker could send
its password to a host that they control.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from brokers.rabbitmq.connect.typed_urls import complete_management_url
from brokers.rabbitmq.endpoint import get_url_port, parse_http_url, split_url_list
from brokers.rabbitmq.errors import BadEndpointError
from brokers.registry.credentials import SECRETS
from brokers.registry.services import suggest_broker_name, validate_broker
from brokers.registry.settings import COLUMNS, NO_OAUTH, BrokerInput

# The settings of an empty form.
BLANK = BrokerInput(name="", management_url="")
# Each secret is cleared together with the setting that it belongs to.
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
    "oauth_client_secret": "Enter the client secret.",
}


class SignInMethod(StrEnum):
    """How Warren authenticates to a broker's management API for monitoring."""

    PASSWORD = "password"  # noqa: S105
    OAUTH = "oauth"
    TOKEN = "token"  # noqa: S105


# The settings of each sign-in method. Its secret comes first.
_SIGN_IN_SETTINGS: Final = {
    SignInMethod.TOKEN: ("token",),
    SignInMethod.OAUTH: ("oauth_client_secret", *NO_OAUTH),
    SignInMethod.PASSWORD: ("password", "username"),
}


def get_sign_in_method(broker: BrokerInput) -> SignInMethod:
    return SignInMethod.OAUTH if broker.oauth_url else SignInMethod.TOKEN if broker.token else SignInMethod.PASSWORD


@dataclass(frozen=True, slots=True)
class SubmittedBrokerSettings:
    """Broker settings submitted through the form or the API.

    `typed` holds the names of the secret fields that the user filled in. Secrets that were left blank keep their stored
    values.
    """

    broker: BrokerInput
    typed: frozenset[str] = frozenset()
    sign_in: SignInMethod = SignInMethod.PASSWORD


def merge_settings(
    before: BrokerInput, values: Mapping[str, Any], sign_in: SignInMethod | None = None
) -> SubmittedBrokerSettings:
    """Merge submitted values into a broker's current settings, `before`. For a new broker, pass BLANK.

    A secret that was left blank keeps its stored value. `sign_in` is the authentication method, which is inferred from
    the submitted values if omitted. Credentials for the other methods are cleared. A new broker without a name is
    named after its URL.
    """
    values = {name: _normalize_value(name, value) for name, value in values.items()}
    typed = frozenset(name for name in SECRETS if values.get(name))
    if sign_in is None:
        entered = (method for method, names in _SIGN_IN_SETTINGS.items() if any(map(values.get, names)))
        sign_in = next(entered, get_sign_in_method(before))
    settings: dict[str, Any] = {name: value for name, value in values.items() if name in typed or name in COLUMNS}
    if "management_url" in settings:
        settings["management_url"] = complete_management_url(settings["management_url"])
    after = replace(before, **settings)
    if not after.name and not before.name:
        after = replace(after, name=suggest_broker_name(after.management_url))
    gone = [name for method, names in _SIGN_IN_SETTINGS.items() if method is not sign_in for name in names]
    gone += [secret for secret, owner in _OWNERS.items() if secret not in typed and not getattr(after, owner)]
    left: dict[str, Any] = dict.fromkeys(gone, "")
    return SubmittedBrokerSettings(replace(after, **left), typed, sign_in)


def validate_settings(
    entered: SubmittedBrokerSettings, before: BrokerInput | None = None, broker_id: int | None = None
) -> dict[str, str]:
    """Return an error message for each invalid field. This includes a database query to check that the name is unique.

    When editing a broker, pass its stored settings as `before`.
    """
    errors = validate_broker(entered.broker, broker_id)
    if before is None and not entered.broker.name and "management_url" in errors:
        del errors["name"]  # a valid URL will provide the name
    if not entered.broker.name.isprintable():
        errors["name"] = "The name can't contain line breaks or control characters."
    return {**validate_credentials(entered, before), **errors, **_validate_client_certificate(entered.broker)}


def validate_credentials(entered: SubmittedBrokerSettings, before: BrokerInput | None) -> dict[str, str]:
    """Return field errors for missing credentials and for stored secrets that must be re-entered."""
    after = entered.broker
    errors: dict[str, str] = {}
    if entered.sign_in is SignInMethod.PASSWORD and not after.username:
        errors["username"] = "Enter the username."
    if entered.sign_in is SignInMethod.OAUTH and not after.oauth_url:
        errors["oauth_url"] = "Enter the token URL."
    needed = [_SIGN_IN_SETTINGS[entered.sign_in][0]]
    for name in ("prometheus_password", "acting_password"):
        if getattr(after, _OWNERS[name]):
            needed.append(name)
        elif getattr(after, name):
            errors[_OWNERS[name]] = "Enter the username for this password."
    for name in needed:
        if not getattr(after, name):
            errors[name] = _MISSING[name]
        elif (
            name not in entered.typed
            and before is not None
            and (place := explain_why_secret_is_required(before, after, name))
        ):
            errors[name] = f"Enter the {name.rpartition('_')[2]} again. {place}"
    return errors


def explain_why_secret_is_required(before: BrokerInput, after: BrokerInput, name: str) -> str:
    """Return why the stored secret `name` must be entered again, or "" if it can be reused."""
    if parse_origin(after.management_url) != parse_origin(before.management_url):
        return "Warren doesn't send saved credentials to a different URL."
    origins = {parse_origin(address) for address in (before.management_url, *before.prometheus_urls)}
    if any(parse_origin(address) not in origins for address in after.prometheus_urls):
        return "Warren doesn't send saved credentials to a different Prometheus host."
    if set(_list_amqp_urls_using_secret(after, name)) - set(_list_amqp_urls_using_secret(before, name)):
        return "Warren doesn't send saved credentials to a different AMQP URL."
    if name == "oauth_client_secret" and after.oauth_url != before.oauth_url:
        return "Warren doesn't send saved credentials to a different token URL."
    has_same_audience = _get_oauth_scopes_and_parameters(after) == _get_oauth_scopes_and_parameters(before)
    if name == "oauth_client_secret" and not has_same_audience:
        # These settings select the token's audience, so the broker could receive a token for another service.
        return "Warren doesn't use saved credentials after the scope or the extra parameters change."
    if before.verify_tls and not after.verify_tls:
        return "Warren doesn't send saved credentials after certificate verification is disabled."
    authorities = ["ca_pem"] if after.verify_tls and after.ca_pem else []
    if name == "prometheus_password":
        authorities.append("prometheus_ca_pem")
    if name == "oauth_client_secret":
        authorities.append("oauth_ca_pem")
    if any(getattr(after, field).strip() != getattr(before, field).strip() for field in authorities):
        return "Warren doesn't send saved credentials after the CA certificate changes."
    return ""


def has_new_url(before: BrokerInput | None, after: BrokerInput) -> bool:
    """Return whether the new settings contain a URL that isn't in the old settings.

    Such a change requires a higher role, because it lets the user make Warren contact any host and see the response.
    """
    return bool(_collect_urls(after) - (_collect_urls(before) if before else frozenset()))


def _get_oauth_scopes_and_parameters(broker: BrokerInput) -> tuple[set[str], list[str]]:
    return set(broker.oauth_scope.split()), broker.oauth_parameters.split()


def _collect_urls(broker: BrokerInput) -> frozenset[str]:
    addresses = (broker.management_url, *broker.prometheus_urls, *broker.amqp_urls)
    places = {f"{parse_origin(url)}{urlsplit(url).path.rstrip('/')}" for url in addresses}
    return frozenset(places | ({broker.oauth_url} - {""}))


def parse_origin(address: str) -> tuple[str, str, int]:
    """Return a URL's scheme, host and port as the HTTP client interprets them."""
    try:
        parts = urlsplit(parse_http_url(address)[0])
    except BadEndpointError:
        return "", address, 0
    return parts.scheme, (parts.hostname or "").rstrip("."), get_url_port(parts)


def _list_amqp_urls_using_secret(broker: BrokerInput, name: str) -> tuple[str, ...]:
    """Return the AMQP URLs that the secret `name` is sent to."""
    sent = "acting_password" if broker.acting_username else _SIGN_IN_SETTINGS[get_sign_in_method(broker)][0]
    return broker.amqp_urls if name == sent and not broker.amqp_external else ()


def _normalize_value(name: str, value: object) -> object:
    """Strip whitespace and normalize line endings in a submitted value. Passwords are left unchanged."""
    if isinstance(value, str) and not name.endswith("password"):
        return value.replace("\r\n", "\n").strip()
    return tuple(split_url_list("\n".join(value))) if isinstance(value, list | tuple) else value


def _validate_client_certificate(broker: BrokerInput) -> dict[str, str]:
    """Return field errors unless the client certificate matches its private key, or both are omitted."""
    if not broker.client_cert_pem:
        return {"client_key_pem": "Enter the client certificate for this key."} if broker.client_key_pem else {}
    if not broker.client_key_pem:
        return {"client_key_pem": "Enter the certificate's private key."}
    form = (Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    try:
        certificate = x509.load_pem_x509_certificates(broker.client_cert_pem.encode())[0]
        private = load_pem_private_key(broker.client_key_pem.encode(), password=None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        return {"client_key_pem": "Invalid key. Enter a PEM key without a passphrase."}
    if private.public_key().public_bytes(*form) != certificate.public_key().public_bytes(*form):
        return {"client_key_pem": "The key does not match the certificate."}
    return {}
