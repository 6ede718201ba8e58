"""The form of a broker: a sentence by field, and a stored secret that never goes anywhere new."""

from __future__ import annotations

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
from dashboard.acting.broker_form import origin, sign_in_problems
from dashboard.forms.broker import BrokerForm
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


def rendered(form: BrokerForm) -> str:
    return "".join(field.as_field_group() for field in form)


def found(before: BrokerInput, **changes: str) -> dict[str, str]:
    """Return the problems of a broker's form that was posted with changes and without secrets."""
    return problems(submit({**initial_texts(before), **changes}, before))


def certificate() -> tuple[str, str]:
    """Return a certificate and its key, PEM."""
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


def test_it_accepts_a_good_form() -> None:
    assert problems(submit(GOOD)) == {}


@all_cases(
    ("field", "value", "says"),
    [
        ("name", "", "Enter a name"),
        ("name", "x" * 81, "81 characters"),
        ("name", "two\nlines", "line breaks"),
        ("management_url", "", "URL"),
        ("management_url", "rabbit:15672", "URL"),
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
def test_it_says_by_field_what_is_wrong(field: str, value: str, says: str) -> None:
    told = problems(submit({**GOOD, field: value}))
    assert field in told
    assert says in told[field]


@all_cases("user", ["prometheus", "acting"])
def test_a_second_user_needs_its_password_and_a_password_its_user(user: str) -> None:
    assert f"{user}_password" in problems(submit({**GOOD, f"{user}_username": "other"}))
    assert f"{user}_username" in problems(submit({**GOOD, f"{user}_password": "other"}))
    assert problems(submit({**GOOD, f"{user}_username": "other", f"{user}_password": "other"})) == {}


def test_it_keeps_the_stored_secret_where_the_field_is_left_blank() -> None:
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
def test_it_refuses_to_send_a_stored_secret_anywhere_new(changes: dict[str, str]) -> None:
    for stored, name in ((STORED, "password"), (BY_TOKEN, "token"), (ACTING, "acting_password")):
        assert f"Enter the {name.rpartition('_')[2]} again" in found(stored, **changes)[name]
    assert found(STORED, **changes, password="anew") == {}


def test_the_watching_password_does_not_follow_the_acting_user_to_its_address() -> None:
    assert found(ACTING, amqp_urls="amqps://other:5671", acting_password="anew") == {}
    assert "different AMQP URL" in found(ACTING, acting_username="")["password"]
    assert found(ACTING, acting_username="", amqp_urls="") == {}
    assert submit({**initial_texts(ACTING), "acting_username": ""}, ACTING).entered.broker.acting_password == ""


def test_it_takes_another_spelling_of_the_same_host_for_the_same() -> None:
    assert found(STORED, management_url="https://RABBIT:15671/x") == {}
    assert origin("https://a") == origin("https://A.:443/path")
    assert origin("http://a") == origin("http://a:15672/api") != origin("http://a:80")


def test_it_never_puts_a_secret_into_the_form() -> None:
    full = replace(ACTING, token="kept-token", client_key_pem="kept-key", prometheus_password="kept-other")
    assert "kept-" not in rendered(BrokerForm(None, full))
    assert "kept" not in repr(full)
    typed = dict.fromkeys(SECRETS, "s3cret") | dict.fromkeys(("management_url", "amqp_urls"), "http://a:s3cret@rabbit")
    assert "s3cret" not in rendered(submit(GOOD | typed))


def test_passwords_keep_their_spaces_and_blank_numbers_are_defaults() -> None:
    broker = submit(GOOD | {"password": " a ", "cadence_s": " ", "budget_percent": "0,5"}).entered.broker
    assert (broker.password, broker.cadence_s, broker.budget_percent) == (" a ", 5, 0.5)


def test_it_drops_the_secret_of_the_other_way_to_sign_in() -> None:
    form = submit({**GOOD, "signs_in": "token", "token": "t", "password": ""}, STORED)
    assert (form.entered.broker.token, form.entered.broker.username, form.entered.broker.password) == ("t", "", "")


def test_it_checks_that_certificate_and_key_belong_together() -> None:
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
def test_it_survives_anything_that_is_posted(data: dict[str, str]) -> None:
    form = submit(data, STORED)
    told = sign_in_problems(form.entered, STORED)
    assert told.keys() <= {"username", "password", "token", "prometheus_password", "acting_password"}
    assert repr(form.entered.broker) == "BrokerInput(…)"
