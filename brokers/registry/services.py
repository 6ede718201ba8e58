"""Adding, editing, pausing and removing brokers. Plain functions on typed input; who may do it is decided above."""

from __future__ import annotations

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

from brokers.rabbitmq.endpoint import Endpoint, address_of, addresses_in, amqp_url, split_url
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.credentials import SealedError, Secrets
from brokers.registry.models import Broker, ObjectRevision
from brokers.registry.settings import (
    CADENCES_S,
    KB_S,
    SHARE,
    SHARES_PERCENT,
    BrokerInput,
    endpoint,
    input_of,
    store,
)

# Callers take these of `settings` from here, too.
__all__ = ["SHARE", "BrokerInput", "input_of"]

_NAME_LENGTH = 80
_URL_LENGTH = 500
_BOTH = "Enter either a username and password or a token, not both."
_UNSENDABLE = "The token contains spaces, line breaks or other invalid characters. Paste it again."
_TOKEN = re.compile(r"[\x21-\x7e]*")
_NO_CERTIFICATE = "Enter a certificate in PEM format (-----BEGIN CERTIFICATE-----)."
_NO_KEY = "Enter a private key in PEM format, without a passphrase."


class InvalidBrokerError(Exception):
    """The input can't be taken; `errors` says why, a sentence a field."""

    def __init__(self, errors: dict[str, str]) -> None:
        self.sentence = " ".join(errors.values())
        super().__init__(self.sentence)
        self.errors = errors


class AddressOutcome(StrEnum):
    """What became of an address of WARREN_BROKERS."""

    ADDED = "added"
    CHANGED = "changed"
    UNCHANGED = "unchanged"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Registration:
    """One address of WARREN_BROKERS, without its credentials; `sentence` says why it was refused."""

    name: str
    outcome: AddressOutcome
    sentence: str = ""


@dataclass(frozen=True, slots=True)
class PendingRegistration:
    """What an address of WARREN_BROKERS is about to change: a new broker, or a known one's address or sign-in."""

    name: str
    management_url: str
    username: str
    broker: Broker | None


def validate(settings: BrokerInput, broker_id: int | None = None) -> dict[str, str]:
    """Return what is wrong with the input, a sentence a field; empty where it can be taken."""
    errors: dict[str, str] = {}
    name = settings.name.strip()
    if not name:
        errors["name"] = "Enter a name."
    elif len(name) > _NAME_LENGTH:
        errors["name"] = f"The name has {len(name)} characters. The maximum is {_NAME_LENGTH}."
    elif Broker.objects.filter(name=name).exclude(id=broker_id or 0).exists():
        errors["name"] = f"A broker named {name} already exists."
    problems = {
        "management_url": _address_errors([settings.management_url], "management URL", split_url),
        "prometheus_urls": _address_errors(settings.prometheus_urls, "Prometheus URL", split_url),
        "amqp_urls": _address_errors(settings.amqp_urls, "AMQP URL", amqp_url),
        "token": _token_error(settings),
        "prometheus_ca_pem": "" if _certificates(settings.prometheus_ca_pem) else _NO_CERTIFICATE,
        "ca_pem": "" if _certificates(settings.ca_pem) else _NO_CERTIFICATE,
        "client_cert_pem": "" if _certificates(settings.client_cert_pem) else _NO_CERTIFICATE,
        "client_key_pem": "" if _private_key(settings.client_key_pem) else _NO_KEY,
    }
    least, most = SHARES_PERCENT
    if not least <= settings.budget_percent <= most:
        problems["budget_percent"] = f"Enter a percentage from {least:g} to {most:g}."
    if settings.budget_kb_s not in KB_S:
        problems["budget_kb_s"] = f"Enter {KB_S[0]} to {KB_S[-1]:,} kB/s."
    if settings.cadence_s not in CADENCES_S:
        problems["cadence_s"] = f"Enter a whole number of seconds from 1 to {CADENCES_S[-1]}."
    return errors | {field: sentence for field, sentence in problems.items() if sentence}


@transaction.atomic
def add(settings: BrokerInput) -> Broker:
    """Store a new broker; polling of it begins with the next dispatch. Raises InvalidBrokerError."""
    _refuse_invalid(settings, None)
    broker = Broker()
    store(broker, settings)
    broker.save()
    ObjectRevision.objects.create(broker=broker)
    return broker


@transaction.atomic
def edit(broker_id: int, settings: BrokerInput, revision: int | None = None) -> Broker:
    """Store a changed broker; pooled connections of its old revision are dropped.

    `revision` is the one that the input was checked against: where somebody else changed the broker since, its address
    may be another, and a secret must not go there unseen. Raises InvalidBrokerError and Broker.DoesNotExist.
    """
    broker = Broker.objects.select_for_update().get(id=broker_id)
    if revision is not None and broker.revision != revision:
        raise InvalidBrokerError({"name": f"Someone else just changed {broker.name}. Reload and try again."})
    _refuse_invalid(settings, broker_id)
    broker.revision += 1
    store(broker, settings)
    broker.save()
    return broker


def pause(broker_id: int) -> None:
    """Ask nothing of a broker from now on. A poll that is under way is not stored."""
    Broker.objects.filter(id=broker_id, paused=False).update(paused=True, revision=F("revision") + 1)


def resume(broker_id: int) -> None:
    """Poll a paused broker again."""
    Broker.objects.filter(id=broker_id, paused=True).update(paused=False, revision=F("revision") + 1)


def remove(broker_id: int) -> None:
    """Delete a broker with its history, its objects and its credentials."""
    Broker.objects.filter(id=broker_id).delete()


def register_from_environment(
    addresses: Iterable[str], around: Callable[[PendingRegistration], AbstractContextManager[object]] = nullcontext
) -> list[Registration]:
    """Register the management addresses of WARREN_BROKERS; what is registered already stays.

    The name is the `#fragment`, else host:port. Credentials in the address win over stored ones, so that a password
    that was changed there holds from the next start. Each change is made within `around(change)`, to be written down.
    Of an address that can't be used its number is told and no part of it, since any may belong to a password.
    """
    return [_register(number, address, around) for number, address in enumerate(addresses_in(" ".join(addresses)), 1)]


def endpoint_of(broker: Broker) -> Endpoint:
    """Return where a broker is and how to sign in. Raises SealedError, and BadEndpointError."""
    return endpoint(input_of(broker))


def name_in(address: str, url: str) -> str:
    """Return the name that an address gives its broker: the fragment, else host:port."""
    fragment = unquote(urldefrag(address).fragment).strip()
    # `#/queues` and the like come from the official UI's address line, and name nothing.
    return fragment if fragment and not fragment.startswith("/") else address_of(url)


def _register(
    number: int, address: str, around: Callable[[PendingRegistration], AbstractContextManager[object]]
) -> Registration:
    try:
        url, username, password = split_url(address)
    except BrokerError as error:
        sentence = f"URL {number} in WARREN_BROKERS is invalid. {error.sentence} {error.remedy}"
        return Registration("", AddressOutcome.REFUSED, sentence)
    name = name_in(address, url)
    settings = BrokerInput(name=name, management_url=url, username=username, password=password)
    broker = Broker.objects.filter(name=name).first() or Broker.objects.filter(management_url=url).first()
    changed = _updated_settings(broker, settings) if broker else settings
    if broker and changed is None:
        return Registration(broker.name, AddressOutcome.UNCHANGED)
    try:
        with around(PendingRegistration(broker.name if broker else name, url, username, broker)):
            if broker is None:
                add(settings)
                return Registration(name, AddressOutcome.ADDED)
            edit(broker.pk, changed or settings, broker.revision)
            return Registration(broker.name, AddressOutcome.CHANGED)
    except InvalidBrokerError as error:
        return Registration(name, AddressOutcome.REFUSED, f"{name} from WARREN_BROKERS was not added. {error}")


def _updated_settings(broker: Broker, settings: BrokerInput) -> BrokerInput | None:
    """Return a known broker as its address has it now, None where that is as it is stored."""
    try:
        stored = input_of(broker)
    except SealedError:
        # Entered anew is the way out of a lost key: what is not entered is lost.
        stored = input_of(broker, Secrets())
    changed = replace(stored, management_url=settings.management_url)
    if settings.username:
        changed = replace(changed, username=settings.username, password=settings.password, token="")
    return None if changed == stored else changed


def _refuse_invalid(settings: BrokerInput, broker_id: int | None) -> None:
    if errors := validate(settings, broker_id):
        raise InvalidBrokerError(errors)


def _address_errors(addresses: Iterable[str], what: str, read: Callable[[str, str], object]) -> str:
    """Return what is wrong with addresses, as sentences; `read` takes one apart and raises BrokerError."""
    return " ".join(filter(None, (_address_error(address, what, read) for address in addresses)))


def _address_error(address: str, what: str, read: Callable[[str, str], object]) -> str:
    if len(address) > _URL_LENGTH:
        return f"The {what} has {len(address)} characters. The maximum is {_URL_LENGTH}."
    if "@" in address:
        return f"The {what} contains credentials. Enter them in their own fields so that they are stored encrypted."
    try:
        read(address, what)
    except BrokerError as error:
        return f"{error.sentence} {error.remedy}"
    return ""


def _token_error(settings: BrokerInput) -> str:
    if settings.token and settings.username:
        return _BOTH
    return "" if _TOKEN.fullmatch(settings.token) else _UNSENDABLE


def _certificates(pem: str) -> bool:
    if not pem.strip():
        return True
    try:
        return bool(x509.load_pem_x509_certificates(pem.encode()))
    except ValueError:
        return False


def _private_key(pem: str) -> bool:
    if not pem.strip():
        return True
    try:
        load_pem_private_key(pem.encode(), password=None)
    except (ValueError, TypeError):
        return False
    return True
