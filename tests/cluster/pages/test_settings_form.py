"""The broker form: field errors, and stored secrets that are never sent to a new host."""

import datetime as dt
from dataclasses import replace
from typing import Any

import hypothesis
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from hypothesis import strategies as st

from brokers.registry.credentials import SECRETS
from brokers.registry.settings import COLUMNS, BrokerInput
from dashboard.cluster.actions.broker_form import parse_origin, validate_credentials
from dashboard.cluster.forms.broker import BrokerForm
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db
GOOD = {"name": "shop", "management_url": "http://rabbit:15672", "username": "watch", "password": "pass"}
STORED = BrokerInput(
    name="shop", management_url="https://rabbit:15671/x", username="watch", password="kept-secret", verify_tls=True
)
BY_TOKEN = replace(STORED, username="", password="", token="kept-token")
ACTING = replace(STORED, acting_username="mover", acting_password="kept-acting", amqp_urls=("amqps://rabbit:5671",))


def submit(data: dict[str, Any], before: BrokerInput | None = None) -> BrokerForm:
    form = BrokerForm(data, before)
    form.full_clean()
    return form


def problems(form: BrokerForm) -> dict[str, str]:
    return {name: " ".join(errors) for name, errors in form.errors.items()}


def initial_texts(broker: BrokerInput) -> dict[str, Any]:
    return dict(BrokerForm(None, broker).initial)


def render_form(form: BrokerForm) -> str:
    return "".join(field.as_field_group() for field in form)


def found(before: BrokerInput, **changes: str) -> dict[str, str]:
    """Submit a broker's form with changes and without secrets, and return the errors."""
    return problems(submit({**initial_texts(before), **changes}, before))


def certificate() -> tuple[str, str]:
    """Return a certificate and its key in PEM format."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "warren")])
    now = dt.datetime.now(dt.UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now)
        .not_valid_after(now + dt.timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    return made.public_bytes(pem).decode(), key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()


def test_valid_form_has_no_errors() -> None:
    assert problems(submit(GOOD)) == {}


@all_cases(
    ("field", "value", "says"),
    [
        ("name", "x" * 81, "81 characters"),
        ("name", "two\nlines", "line breaks"),
        ("management_url", "", "URL"),
        ("management_url", "rabbit:port", "URL"),
        ("management_url", "ftp://rabbit", "URL"),
        ("management_url", "http://rabbit:port", "URL"),
        ("management_url", "http://[::1", "URL"),
        ("management_url", "http://me:secret@rabbit:15672", "contains credentials"),
        ("management_url", "http://rabbit/?a=b", "URL"),
        ("prometheus_urls", "http://a:15692 javascript:alert(1)", "URL"),
        ("username", "", "Enter the username"),
        ("password", "", "password"),
        ("cadence_s", "0", "1 to 300"),
        ("cadence_s", "9" * 5000, "seconds"),
        ("cadence_s", "²", "seconds"),
        ("budget_percent", "much", "as a number"),
        ("budget_percent", "51", "0.05 to 50"),
        ("budget_kb_s", "1.5", "whole number"),
        ("budget_kb_s", "9", "10 to 100,000"),
        ("amqp_urls", "http://rabbit:5672", "amqp://"),
        ("amqp_urls", "amqp://rabbit/vhost", "host and port"),
        ("amqp_urls", "amqp://me:secret@rabbit", "contains credentials"),
        ("ca_pem", "hello", "BEGIN CERTIFICATE"),
        ("client_key_pem", "hello", "certificate for this key"),
    ],
)
def test_invalid_value_shows_a_field_error(field: str, value: str, says: str) -> None:
    told = problems(submit({**GOOD, field: value}))
    assert field in told
    assert says in told[field]


@all_cases("user", ["prometheus", "acting"])
def test_username_and_password_must_be_given_together(user: str) -> None:
    assert f"{user}_password" in problems(submit({**GOOD, f"{user}_username": "other"}))
    assert f"{user}_username" in problems(submit({**GOOD, f"{user}_password": "other"}))
    assert problems(submit({**GOOD, f"{user}_username": "other", f"{user}_password": "other"})) == {}


def test_blank_field_keeps_the_stored_secret() -> None:
    form = submit({**initial_texts(STORED), "management_url": "https://rabbit:15671/other"}, STORED)
    assert problems(form) == {}
    assert form.entered.broker.password == "kept-secret"


@all_cases(
    "changes",
    [
        {"management_url": "https://evil:15671/x"},
        {"management_url": "https://rabbit:9999/x"},
        {"management_url": "http://rabbit:15671/x"},
        {"management_url": "https://rabbit.evil:15671/x"},
        {"verify_tls": ""},
        {"prometheus_urls": "http://evil:15692"},
        {"amqp_urls": "amqps://evil:5671"},
        {"amqp_urls": "amqp://rabbit:5672"},
    ],
)
def test_changing_the_destination_requires_reentering_secrets(changes: dict[str, str]) -> None:
    for stored, name in ((STORED, "password"), (BY_TOKEN, "token"), (ACTING, "acting_password")):
        assert f"Enter the {name.rpartition('_')[2]} again" in found(stored, **changes)[name]
    assert found(STORED, **changes, password="anew") == {}


def test_monitoring_password_is_not_sent_to_another_url() -> None:
    assert found(ACTING, amqp_urls="amqps://other:5671", acting_password="anew") == {}
    assert "different AMQP URL" in found(ACTING, acting_username="")["password"]
    assert found(ACTING, acting_username="", amqp_urls="") == {}
    assert submit({**initial_texts(ACTING), "acting_username": ""}, ACTING).entered.broker.acting_password == ""


def test_equivalent_urls_have_the_same_origin() -> None:
    assert found(STORED, management_url="https://RABBIT:15671/x") == {}
    assert parse_origin("https://a") == parse_origin("https://A.:443/path")
    assert parse_origin("http://a") == parse_origin("http://a:15672/api") != parse_origin("http://a:80")


def test_form_never_renders_secrets() -> None:
    full = replace(ACTING, token="kept-token", client_key_pem="kept-key", prometheus_password="kept-other")
    assert "kept-" not in render_form(BrokerForm(None, full))
    assert "kept" not in repr(full)
    typed = dict.fromkeys(SECRETS, "s3cret") | dict.fromkeys(("management_url", "amqp_urls"), "http://a:s3cret@rabbit")
    assert "s3cret" not in render_form(submit(GOOD | typed))


def test_passwords_keep_their_spaces() -> None:
    broker = submit(GOOD | {"password": " a ", "cadence_s": " ", "budget_percent": "0,5"}).entered.broker
    assert (broker.password, broker.cadence_s, broker.budget_percent) == (" a ", 5, 0.5)


def test_switching_to_a_token_clears_the_password() -> None:
    form = submit({**GOOD, "signs_in": "token", "token": "t", "password": ""}, STORED)
    assert (form.entered.broker.token, form.entered.broker.username, form.entered.broker.password) == ("t", "", "")


def test_client_certificate_and_key_must_match() -> None:
    cert, key = certificate()
    other, _ = certificate()
    assert problems(submit({**GOOD, "client_cert_pem": cert, "client_key_pem": key})) == {}
    told = problems(submit({**GOOD, "client_cert_pem": other, "client_key_pem": key}))
    assert "does not match the certificate" in told["client_key_pem"]
    assert (
        "Enter the certificate's private key" in problems(submit({**GOOD, "client_cert_pem": cert}))["client_key_pem"]
    )
    told = problems(submit({**GOOD, "client_cert_pem": cert, "client_key_pem": "x"}))
    assert "a PEM key" in told["client_key_pem"]


@hypothesis.given(st.dictionaries(st.sampled_from([*COLUMNS, "signs_in", "password", "token"]), st.text(), max_size=12))
def test_form_handles_arbitrary_input(data: dict[str, str]) -> None:
    form = submit(data, STORED)
    told = validate_credentials(form.entered, STORED)
    assert told.keys() <= {"username", "password", "token", "prometheus_password", "acting_password"}
    assert repr(form.entered.broker) == "BrokerInput(…)"
