"""The stored public URL is confirmed, validated and audited, and affects only notifications."""

import pytest
from allauth.core.context import request_context
from django.core.exceptions import ValidationError
from django.test import Client

from brokers.notifications.text.public_url import load_link_origin, store_link_origin
from dashboard.accounts.invitations import build_invitation_url
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.second_factor.adapter import SecondFactorAdapter
from dashboard.accounts.sso.oidc import build_redirect_uri
from dashboard.common.public_url import parse_origin
from tests.support.builders import PASSWORD
from tests.support.cases import all_cases
from tests.support.warren.pages import Page

DIALOG = "/settings/setup/public-url"
ORIGIN = "https://links.example.org"


@all_cases(
    ("url", "base_path", "origin"),
    [
        ("HTTPS://Links.Example.org:443/", "", ORIGIN),
        (f"{ORIGIN}/tools/warren/", "/tools/warren", ORIGIN),
        (ORIGIN, "/warren", ORIGIN),
        ("http://warren:8000", "", "http://warren:8000"),
        ("http://[2001:db8::1]:443", "", "http://[2001:db8::1]:443"),
    ],
)
def test_url_is_reduced_to_its_origin(url, base_path, origin):
    assert parse_origin(url, base_path) == origin


@all_cases(
    ("url", "error"),
    [
        *((url, "such as") for url in ("", "warren.example.org", "javascript:alert(1)", "https://", "http://[")),
        *((f"https://{host}", "such as") for host in ("a b", "a\nb", "*.example.org", "a|b>", "a\\b", "a..b")),
        *((f"https://{host}", "such as") for host in ("a:0", "a:", "a:70000", "0.0.0.0:8000", "[::]")),
        ("https://ada:secret@example.org", "Remove the username"),
        ("https://bücher.example", "ASCII"),
        *((ORIGIN + rest, f"Enter only {ORIGIN}/warren") for rest in ("/other", "/warren/queues", "?a=1", "#top")),
    ],
)
def test_invalid_url_is_refused(url, error):
    with pytest.raises(ValidationError, match=error):
        parse_origin(url, "/warren")


def test_browser_url_is_suggested_but_not_saved(admin):
    for site, suggested in (("same-origin", ORIGIN), ("cross-site", "http://testserver")):
        dialog = Page(admin.get(DIALOG, headers={"Referer": f"{ORIGIN}/settings/setup", "Sec-Fetch-Site": site}))
        assert dialog.fields("Confirm")["url"] == suggested
    assert load_link_origin() == ""


def test_confirming_and_removing_are_audited(admin):
    refused = Page.open(admin, DIALOG).press("Confirm", url="nowhere")
    assert (refused.status, load_link_origin()) == (422, "")
    page = refused.press("Confirm", url=ORIGIN)
    assert f"Notifications link to {ORIGIN}." in page.text
    assert "have no link" in page.follow("Change…").press("Remove").text
    entries = AuditEntry.objects.filter(who="ada", subject=ORIGIN, outcome="done").order_by("pk")
    assert [entry.action for entry in entries] == ["setup.set_public_url", "setup.remove_public_url"]


def test_environment_wins(admin, settings):
    store_link_origin(ORIGIN)
    settings.PUBLIC_URL = "https://environment.example.org"
    assert load_link_origin() == settings.PUBLIC_URL
    assert "Change…" not in Page.open(admin, "/settings/setup").links
    assert "Change that variable" in admin.post(DIALOG, {"url": "https://other.example.org"}, follow=True).text
    settings.PUBLIC_URL = ""
    assert load_link_origin() == ORIGIN


def test_passkeys_sso_and_invitations_ignore_the_stored_url(admin, rf):
    admin.post(DIALOG, {"url": ORIGIN})
    assert load_link_origin() == ORIGIN
    request = rf.get("/")
    with request_context(request):
        assert SecondFactorAdapter().get_public_key_credential_rp_entity()["id"] == "testserver"
    assert build_redirect_uri(request).startswith("http://testserver/")
    assert build_invitation_url(request, "secret").startswith("http://testserver/")


def test_stored_url_is_no_allowed_host_trusted_origin_or_sign_in_target(admin):
    admin.post(DIALOG, {"url": ORIGIN})
    assert load_link_origin() == ORIGIN
    assert admin.get("/", headers={"Host": "links.example.org"}).status_code == 400
    client, sign_in = Client(enforce_csrf_checks=True), "/account/sign-in"
    form = Page.open(client, sign_in).fields("Sign in") | {"username": "ada", "password": PASSWORD, "next": ORIGIN}
    assert client.post(sign_in, form, headers={"Origin": ORIGIN}).status_code == 403
    assert client.post(sign_in, form, headers={"Origin": "http://testserver"}).url == "/"
