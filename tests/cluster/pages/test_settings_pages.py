"""Pages to add, edit, test, pause and remove brokers: permissions, auditing and secret handling."""

import pytest
from django.test import Client

from brokers.registry.credentials import decrypt_secrets
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role, User
from tests.support.builders import make_broker, make_user
from tests.support.cases import all_cases
from tests.support.simulated import misbehaving
from tests.support.simulated.cluster import simulated_cluster
from tests.support.warren.pages import Page, read_html

# Audited actions commit their intent first, so these tests need real transactions.
pytestmark = pytest.mark.django_db(transaction=True)
SECRET = "stored-secret-9f3c"
FORM = {
    "name": "shop",
    "management_url": "http://127.0.0.1:9",
    "signs_in": "password",
    "username": "watch",
    "password": "typed-secret-1b7a",
    "verify_tls": "1",
    "cadence_s": "5",
}


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


@pytest.fixture
def admin() -> Client:
    return signed_in(make_user("admin", Role.ADMINISTRATOR))


@pytest.fixture
def shop() -> Broker:
    return make_broker("shop", management_url="http://127.0.0.1:9", password=SECRET)


def test_adding_a_broker_is_audited(admin: Client) -> None:
    assert admin.get("/settings/brokers/add").status_code == 200
    answer = admin.post("/settings/brokers/add", FORM)
    shop = Broker.objects.get(name="shop")
    assert answer.headers["Location"] == f"/brokers/{shop.pk}"
    assert decrypt_secrets(shop).password == "typed-secret-1b7a"
    entry = AuditEntry.objects.get(action="broker.add")
    assert (entry.outcome, entry.subject) == ("done", "shop")
    assert "typed-secret" not in f"{entry.intent}{entry.detail}"


def test_adding_a_broker_with_rejected_credentials_needs_confirmation(admin: Client) -> None:
    refuses = misbehaving.respond_with({"error": "not_authorised", "reason": "Login failed"}, 401)
    with misbehaving.misbehaving_server(refuses) as shop:
        form = {**FORM, "management_url": shop.url}
        answer = admin.post("/settings/brokers/add", form)
        assert answer.status_code == 422
        assert "does not accept the credentials of watch" in read_html(answer)
        assert not Broker.objects.exists()
        assert admin.post("/settings/brokers/add", {**form, "anyway": "1"}).status_code == 302
    assert Broker.objects.get().name == "shop"


def test_host_and_port_are_enough_to_add_a_broker(admin: Client) -> None:
    with simulated_cluster() as cluster:
        typed = cluster.url().removeprefix("http://")
        form = {**FORM, "name": "", "management_url": f"{typed}/#/nodes/rabbit@localhost"}
        assert admin.post("/settings/brokers/add", form).status_code == 302
    assert Broker.objects.values_list("name", "management_url").get() == (typed, cluster.url())


def test_invalid_form_shows_errors_without_the_password(admin: Client) -> None:
    answer = admin.post("/settings/brokers/add", {**FORM, "name": "x" * 81, "cadence_s": "soon"})
    assert answer.status_code == 422
    text = read_html(answer)
    assert "The maximum is 80." in text
    assert "whole seconds" in text
    assert "typed-secret" not in text
    assert not Broker.objects.exists()


@pytest.mark.slow
@all_cases("path", ["add", "test"])
@all_cases("field", ["management_url", "prometheus_urls"])
@all_cases("password", ["wint3r", "18098#wint3r", "18098/wint3r", "wint3r?me", "18098 wint3r", "wint3r%"])
def test_password_in_url_is_rejected_and_never_echoed(admin: Client, path: str, field: str, password: str) -> None:
    answer = admin.post(f"/settings/brokers/{path}", {**FORM, field: f"http://me:{password}@127.0.0.1:9#depot"})
    text = read_html(answer)
    assert "contains credentials" in text
    assert "http://127.0.0.1:9" in text
    assert "wint3r" not in text
    assert "18098" not in text
    assert not Broker.objects.exists()
    assert not AuditEntry.objects.exists()


def test_blank_password_field_keeps_the_stored_password(admin: Client, shop: Broker) -> None:
    page = read_html(admin.get(f"/settings/brokers/{shop.pk}"))
    assert SECRET not in page
    assert "Leave blank to keep the saved value" in page
    answer = admin.post(f"/settings/brokers/{shop.pk}", {**FORM, "password": "", "cadence_s": "9"})
    assert answer.status_code == 302
    shop.refresh_from_db()
    assert (decrypt_secrets(shop).password, shop.cadence_s) == (SECRET, 9)
    assert AuditEntry.objects.get(action="broker.edit").intent["fields"] == ["cadence_s"]


@pytest.mark.parametrize("path", ["", "/test"])
def test_stored_password_is_not_sent_to_another_host(admin: Client, shop: Broker, path: str) -> None:
    form = {**FORM, "management_url": "http://127.0.0.2:9", "password": ""}
    answer = admin.post(f"/settings/brokers/{shop.pk}{path}", form)
    assert answer.status_code == 422
    assert "Enter the password again" in read_html(answer)
    shop.refresh_from_db()
    assert shop.management_url == "http://127.0.0.1:9"
    assert not AuditEntry.objects.exists()


def test_connection_test_works_with_the_stored_password(admin: Client, shop: Broker) -> None:
    form = {**FORM, "password": ""}
    parts = read_html(admin.post(f"/settings/brokers/{shop.pk}/test", form, headers={"HX-Request": "true"}))
    assert "<html" not in parts
    assert "127.0.0.1:9" in parts
    assert SECRET not in parts
    whole = read_html(admin.post(f"/settings/brokers/{shop.pk}/test", form))
    assert "<html" in whole
    assert "127.0.0.1:9" in whole
    assert AuditEntry.objects.filter(action="broker.test").count() == 2


def test_connection_can_be_tested_before_saving(admin: Client) -> None:
    answer = admin.post("/settings/brokers/test", {**FORM, "name": ""})
    assert answer.status_code == 200
    assert "typed-secret" not in read_html(answer)
    assert not Broker.objects.exists()


def test_broker_can_be_paused_and_resumed(admin: Client, shop: Broker) -> None:
    admin.post(f"/settings/brokers/{shop.pk}/pause", {"do": "pause"})
    shop.refresh_from_db()
    assert shop.paused
    assert "Resume" in read_html(admin.get("/settings/brokers"))
    admin.post(f"/settings/brokers/{shop.pk}/pause", {"do": "resume"})
    shop.refresh_from_db()
    assert not shop.paused
    assert list(AuditEntry.objects.values_list("action", flat=True)) == ["broker.resume", "broker.pause"]


def test_removing_a_broker_requires_its_typed_name(admin: Client, shop: Broker) -> None:
    mistyped = Page.open(admin, f"/settings/brokers/{shop.pk}/remove").press("Remove shop", typed="Shop")
    assert (mistyped.status, "Type shop to confirm." in mistyped.text) == (422, True)
    assert Broker.objects.filter(pk=shop.pk).exists()
    assert mistyped.press("Remove shop", typed="shop").path == "/settings/brokers"
    assert not Broker.objects.filter(pk=shop.pk).exists()


def test_broker_administrator_can_edit_only_that_broker(shop: Broker) -> None:
    other = make_broker("other")
    client = signed_in(make_user("mine", (Role.ADMINISTRATOR, shop)))
    listed = read_html(client.get("/settings/brokers"))
    assert "shop" in listed
    assert "other" not in listed
    assert client.get(f"/settings/brokers/{shop.pk}").status_code == 200
    assert client.get(f"/settings/brokers/{other.pk}").status_code == 404
    assert client.get("/settings/brokers/add").status_code == 403
    assert client.post("/settings/brokers/test", FORM).status_code == 403
    assert client.post(f"/settings/brokers/{shop.pk}/remove", {"name": "shop"}).status_code == 403
    assert Broker.objects.filter(pk=shop.pk).exists()


@pytest.mark.parametrize("field", ["management_url", "prometheus_urls", "amqp_urls"])
def test_only_global_administrators_can_change_broker_urls(admin: Client, shop: Broker, field: str) -> None:
    mine = signed_in(make_user("mine", (Role.ADMINISTRATOR, shop)))
    address = f"/settings/brokers/{shop.pk}"
    assert "Only administrators of all brokers can change this setting." in read_html(mine.get(address))
    assert "Only administrators" not in read_html(admin.get(address))
    # Nothing listens on either port, and the second one must not be contacted.
    new = FORM | {field: f"{'amqp' if field == 'amqp_urls' else 'http'}://127.0.0.1:1"}
    for path in ("", "/test"):
        assert mine.post(address + path, new).status_code == 403
        assert [entry.outcome for entry in AuditEntry.objects.all()] == ["refused"]
        AuditEntry.objects.all().delete()
    assert mine.post(f"{address}/test", FORM).status_code == 200
    assert mine.post(address, FORM | {"cadence_s": "9"}).status_code == 302
    assert admin.post(address, new).status_code == 302


@pytest.mark.parametrize(
    ("method", "path"),
    [("get", ""), ("post", ""), ("post", "/test"), ("post", "/pause"), ("get", "/remove"), ("post", "/remove")],
)
@pytest.mark.parametrize("grant", ["viewer", "operator", "vhosts"])
def test_settings_pages_require_a_broker_administrator(shop: Broker, method: str, path: str, grant: str) -> None:
    grants = {
        "viewer": (Role.VIEWER, shop),
        "operator": (Role.OPERATOR, shop),
        "vhosts": (Role.ADMINISTRATOR, shop, "*"),
    }
    client = signed_in(make_user("v", grants[grant]))
    assert getattr(client, method)(f"/settings/brokers/{shop.pk}{path}").status_code == 403
    listed = read_html(client.get("/settings/brokers"))
    for setting in (shop.management_url, "Monitoring user", f"/settings/brokers/{shop.pk}"):
        assert setting not in listed


def test_undecryptable_credentials_are_reported(admin: Client, shop: Broker) -> None:
    Broker.objects.filter(pk=shop.pk).update(sealed=b"gAAAAABnonsense")
    page = admin.get(f"/settings/brokers/{shop.pk}")
    assert page.status_code == 200
    assert "key" in read_html(page)
    assert admin.post(f"/settings/brokers/{shop.pk}", {**FORM, "password": ""}).status_code == 422
    assert admin.post(f"/settings/brokers/{shop.pk}", FORM).status_code == 302
