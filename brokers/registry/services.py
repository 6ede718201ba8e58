"""Adds, edits, pauses and removes brokers. Callers are responsible for checking permissions."""

import re
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from enum import StrEnum
from urllib.parse import unquote, urldefrag

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from django.db import transaction
from django.db.models import F

from brokers.rabbitmq.endpoint import (
    Endpoint,
    format_host_port,
    normalize_amqp_url,
    parse_http_url,
    split_url_list,
    validate_token_url,
)
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http.oauth import parse_token_request_parameters
from brokers.registry.credentials import DecryptionError, Secrets
from brokers.registry.models import Broker, ObjectRevision
from brokers.registry.settings import (
    CADENCES_S,
    KB_S,
    NO_OAUTH,
    SHARES_PERCENT,
    BrokerInput,
    apply_broker_settings,
    build_endpoint,
    load_broker_settings,
)

# Re-exported from `settings` for callers.

_NAME_LENGTH = 80
_URL_LENGTH = 500
_BOTH = "Enter either a username and password or a token, not both."
_UNSENDABLE = "The token contains spaces, line breaks or other invalid characters. Paste it again."
_TOKEN = re.compile(r"[\x21-\x7e]*")
_NO_CERTIFICATE = "Enter a certificate in PEM format (-----BEGIN CERTIFICATE-----)."
_NO_KEY = "Enter a private key in PEM format, without a passphrase."


class InvalidBrokerError(Exception):
    """A broker's settings are invalid. `errors` maps each invalid field to an error message."""

    def __init__(self, errors: dict[str, str]) -> None:
        self.detail = " ".join(errors.values())
        super().__init__(self.detail)
        self.errors = errors


class RegistrationOutcome(StrEnum):
    """The outcome of registering a broker that is configured in an environment variable."""

    ADDED = "added"
    CHANGED = "changed"
    UNCHANGED = "unchanged"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Registration:
    """The result of registering a broker from an environment variable. `detail` is the error message, if any."""

    name: str
    outcome: RegistrationOutcome
    detail: str = ""


@dataclass(frozen=True, slots=True)
class PendingRegistration:
    """A broker that is about to be added or updated from an environment variable."""

    name: str
    management_url: str
    username: str
    broker: Broker | None


Around = Callable[[PendingRegistration], AbstractContextManager[object]]


def validate_broker(settings: BrokerInput, broker_id: int | None = None) -> dict[str, str]:
    """Return an error message for each invalid setting, keyed by field name."""
    errors: dict[str, str] = {}
    name = settings.name.strip()
    if not name:
        errors["name"] = "Enter a name."
    elif len(name) > _NAME_LENGTH:
        errors["name"] = f"The name has {len(name)} characters. The maximum is {_NAME_LENGTH}."
    elif Broker.objects.filter(name=name).exclude(id=broker_id or 0).exists():
        errors["name"] = f"A broker named {name} already exists."
    problems = {
        "management_url": _describe_url_errors([settings.management_url], "management URL", parse_http_url),
        "prometheus_urls": _describe_url_errors(settings.prometheus_urls, "Prometheus URL", parse_http_url),
        "amqp_urls": _describe_url_errors(settings.amqp_urls, "AMQP URL", normalize_amqp_url),
        "token": _describe_token_error(settings),
        "prometheus_ca_pem": "" if _is_blank_or_valid_certificate(settings.prometheus_ca_pem) else _NO_CERTIFICATE,
        "ca_pem": "" if _is_blank_or_valid_certificate(settings.ca_pem) else _NO_CERTIFICATE,
        "client_cert_pem": "" if _is_blank_or_valid_certificate(settings.client_cert_pem) else _NO_CERTIFICATE,
        "client_key_pem": "" if _is_blank_or_valid_private_key(settings.client_key_pem) else _NO_KEY,
        "amqp_external": _describe_certificate_login_error(settings),
        **_get_oauth_errors(settings),
    }
    least, most = SHARES_PERCENT
    if not least <= settings.budget_percent <= most:
        problems["budget_percent"] = f"Enter a percentage from {least:g} to {most:g}."
    if settings.budget_kb_s not in KB_S:
        problems["budget_kb_s"] = f"Enter {KB_S[0]} to {KB_S[-1]:,} kB/s."
    if settings.cadence_s not in CADENCES_S:
        problems["cadence_s"] = f"Enter a whole number of seconds from 1 to {CADENCES_S[-1]}."
    return errors | {field: detail for field, detail in problems.items() if detail}


@transaction.atomic
def add_broker(settings: BrokerInput) -> Broker:
    """Create a broker, which Warren then starts polling. Raises InvalidBrokerError."""
    _raise_if_invalid(settings, None)
    broker = Broker()
    apply_broker_settings(broker, settings)
    broker.save()
    ObjectRevision.objects.create(broker=broker)
    return broker


@transaction.atomic
def edit_broker(broker_id: int, settings: BrokerInput, revision: int | None = None) -> Broker:
    """Update a broker's settings and invalidate its pooled connections.

    `revision` is the version of the settings that the user was editing. If someone else has changed them since, the
    edit is rejected, because the user's password could otherwise be sent to a URL that they never saw. Raises
    InvalidBrokerError or Broker.DoesNotExist.
    """
    broker = Broker.objects.select_for_update().get(id=broker_id)
    if revision is not None and broker.revision != revision:
        raise InvalidBrokerError({"name": f"Someone else just changed {broker.name}. Reload and try again."})
    _raise_if_invalid(settings, broker_id)
    broker.revision += 1
    apply_broker_settings(broker, settings)
    broker.save()
    return broker


def pause_broker(broker_id: int) -> None:
    """Stop polling a broker. The result of a poll that is in progress is discarded."""
    Broker.objects.filter(id=broker_id, paused=False).update(paused=True, revision=F("revision") + 1)


def resume_broker(broker_id: int) -> None:
    Broker.objects.filter(id=broker_id, paused=True).update(paused=False, revision=F("revision") + 1)


def remove_broker(broker_id: int) -> None:
    """Delete a broker with its history, its objects and its credentials."""
    Broker.objects.filter(id=broker_id).delete()


def register_brokers_from_environment(addresses: Iterable[str], around: Around = nullcontext) -> list[Registration]:
    """Add or update the brokers whose management URLs are listed in WARREN_BROKERS.

    - Each broker is named after its URL's `#fragment`, or `host:port` if the URL has no fragment.
    - Credentials in a URL replace the stored ones.
    - Error messages never quote a URL, because it could contain a password.
    - `around` returns a context manager that wraps each change, which lets the caller write an audit log entry.
    """
    return [
        _register_broker_from_url(number, address, around)
        for number, address in enumerate(split_url_list(" ".join(addresses)), 1)
    ]


def get_broker_endpoint(broker: Broker) -> Endpoint:
    """Return a broker's URLs and decrypted credentials. Raises DecryptionError or BadEndpointError."""
    return build_endpoint(load_broker_settings(broker))


def load_settings_for_update(broker: Broker) -> BrokerInput:
    try:
        return load_broker_settings(broker)
    except DecryptionError:
        # The encryption key was lost. Start with empty secrets so that new credentials can replace the old ones.
        return load_broker_settings(broker, Secrets())


def derive_broker_name(address: str, url: str) -> str:
    """Return the `#fragment` of `address` as the broker's name, falling back to the `host:port` of `url`."""
    fragment = unquote(urldefrag(address).fragment).strip()
    # A fragment such as `#/queues` was copied from the management UI and is not a name.
    return fragment if fragment and not fragment.startswith("/") else format_host_port(url)


def suggest_broker_name(address: str) -> str:
    """Return the default name for a broker, or an empty string if its management URL is invalid."""
    try:
        return derive_broker_name(address, parse_http_url(address)[0])[:_NAME_LENGTH]
    except BrokerError:
        return ""


def _register_broker_from_url(number: int, address: str, around: Around) -> Registration:
    try:
        url, username, password = parse_http_url(address)
    except BrokerError as error:
        detail = f"URL {number} in WARREN_BROKERS is invalid. {error.detail} {error.remedy}"
        return Registration("", RegistrationOutcome.REFUSED, detail)
    name = derive_broker_name(address, url)
    settings = BrokerInput(name=name, management_url=url, username=username, password=password)
    broker = Broker.objects.filter(name=name).first() or Broker.objects.filter(management_url=url).first()
    changed = _get_updated_settings(broker, settings) if broker else settings
    if broker and changed is None:
        return Registration(broker.name, RegistrationOutcome.UNCHANGED)
    try:
        with around(PendingRegistration(broker.name if broker else name, url, username, broker)):
            if broker is None:
                add_broker(settings)
                return Registration(name, RegistrationOutcome.ADDED)
            edit_broker(broker.pk, changed or settings, broker.revision)
            return Registration(broker.name, RegistrationOutcome.CHANGED)
    except InvalidBrokerError as error:
        return Registration(name, RegistrationOutcome.REFUSED, f"{name} from WARREN_BROKERS was not added. {error}")


def _get_updated_settings(broker: Broker, settings: BrokerInput) -> BrokerInput | None:
    """Return the stored settings with the URL and credentials from `settings`, or None if nothing would change."""
    stored = load_settings_for_update(broker)
    changed = replace(stored, management_url=settings.management_url)
    if settings.username:
        changed = replace(changed, username=settings.username, password=settings.password, token="", **NO_OAUTH)
    return None if changed == stored else changed


def _raise_if_invalid(settings: BrokerInput, broker_id: int | None) -> None:
    if errors := validate_broker(settings, broker_id):
        raise InvalidBrokerError(errors)


def _describe_url_errors(addresses: Iterable[str], what: str, read: Callable[[str, str], object]) -> str:
    """Return the error messages of all URLs as one string. `read` must raise BrokerError for an invalid URL."""
    return " ".join(filter(None, (_describe_url_error(address, what, read) for address in addresses)))


def _describe_url_error(address: str, what: str, read: Callable[[str, str], object]) -> str:
    if len(address) > _URL_LENGTH:
        return f"The {what} has {len(address)} characters. The maximum is {_URL_LENGTH}."
    if "@" in address:
        return f"The {what} contains credentials. Enter them in their own fields so that they are stored encrypted."
    try:
        read(address, what)
    except BrokerError as error:
        return f"{error.detail} {error.remedy}"
    return ""


def _describe_token_error(settings: BrokerInput) -> str:
    if settings.token and settings.username:
        return _BOTH
    return "" if _TOKEN.fullmatch(settings.token) else _UNSENDABLE


def _get_oauth_errors(settings: BrokerInput) -> dict[str, str]:
    if not settings.oauth_url:
        return {}
    errors = {
        "oauth_url": _describe_url_error(settings.oauth_url, "token URL", validate_token_url),
        "oauth_ca_pem": "" if _is_blank_or_valid_certificate(settings.oauth_ca_pem) else _NO_CERTIFICATE,
    }
    if settings.username or settings.token:
        errors["oauth_url"] = "Use only one way to sign in: a password, a token or OAuth 2 client credentials."
    if not settings.oauth_client_id:
        errors["oauth_client_id"] = "Enter the client ID."
    try:
        parse_token_request_parameters(settings.oauth_parameters)
    except ValueError as error:
        errors["oauth_parameters"] = str(error)
    return errors


def _describe_certificate_login_error(settings: BrokerInput) -> str:
    if not settings.amqp_external:
        return ""
    if not settings.client_cert_pem:
        return "Enter the client certificate and its key."
    if any(url.lower().startswith("amqp:") for url in settings.amqp_urls):
        return "Signing in with a certificate requires TLS. Use amqps:// in the AMQP URLs."
    return ""


def _is_blank_or_valid_certificate(pem: str) -> bool:
    if not pem.strip():
        return True
    try:
        return bool(x509.load_pem_x509_certificates(pem.encode()))
    except ValueError:
        return False


def _is_blank_or_valid_private_key(pem: str) -> bool:
    if not pem.strip():
        return True
    try:
        load_pem_private_key(pem.encode(), password=None)
    except ValueError, TypeError:
        return False
    return True
