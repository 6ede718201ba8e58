"""Tests OpenID Connect identities, account linking and revocation against a real provider."""

from datetime import timedelta
from urllib.parse import urljoin

import pytest
import requests
from cryptography.fernet import Fernet
from django.core.management import call_command
from django.db.models import F
from django.test import Client

from brokers.jobs.periodic.models import TaskStatus
from brokers.teams.models import Membership, Team
from dashboard.accounts import tokens
from dashboard.accounts.actions import members as people
from dashboard.accounts.actions.sso import delete_mapping, save_mapping
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Permission, Role, User
from dashboard.accounts.rights import get_rights_epoch
from dashboard.accounts.sessions import get_session_user
from dashboard.accounts.sso import recheck
from dashboard.accounts.sso.models import GroupMapping, Identity
from dashboard.accounts.sso.oidc import OidcClient
from dashboard.accounts.sso.tasks import recheck_members
from dashboard.celery import app
from dashboard.core.config.sso import load_sso_settings
from tests.accounts.sso.helpers import get_token_status, is_signed_in, list_roles, map_role
from tests.accounts.sso.provider import Provider
from tests.support.builders import PASSWORD, make_broker, make_user
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


@pytest.fixture(scope="module")
def running_provider(tmp_path_factory):
    provider = Provider(tmp_path_factory.mktemp("provider"))
    provider.start()
    yield provider
    provider.stop()


@pytest.fixture
def provider(running_provider, settings, db):
    running_provider.reset()
    running_provider.set_account("u1", "mara", "staff", email="mara@example.org")
    settings.WARREN_SSO = load_sso_settings(running_provider.environment)
    map_role("staff", Role.VIEWER)
    return running_provider


def authorize(url: str, subject: str) -> str:
    """Log in at the provider, and return the callback URL."""
    with requests.Session() as browser:
        url = f"{browser.get(url, timeout=scale_timeout(30)).url}?account={subject}"
        while not url.startswith("http://testserver"):
            url = urljoin(url, browser.get(url, allow_redirects=False, timeout=scale_timeout(30)).headers["Location"])
    return url


def sign_in(subject: str = "u1", client: Client | None = None, **query: str) -> Page:
    client = client or Client()
    start = client.get("/account/sso/sign-in", {"next": "/account/tokens", **query})
    url = client.get(authorize(start.url, subject)).url
    if "prompt=consent" in url:
        url = client.get(authorize(url, subject)).url
    assert url.startswith("/"), "Warren asked for consent twice."
    return Page(client.get(url, follow=True))


def sign_in_without_consent(client: Client) -> str:
    """Return the URL that Warren redirects to after the provider's first response."""
    return client.get(authorize(client.get("/account/sso/sign-in").url, "u1")).url


def recheck_after(**elapsed: int) -> None:
    delta = timedelta(**elapsed)
    Identity.objects.update(**{name: F(name) - delta for name in ("checked_at", "confirmed_at", "refreshed_at")})
    User.objects.update(access_expires_at=F("access_expires_at") - delta)
    recheck_members()


def create_api_token(username: str) -> str:
    return tokens.create_token(User.objects.get(username=username), "script")[0]


def test_member_is_identified_by_issuer_and_subject(provider):
    assert sign_in().path == "/account/tokens"
    provider.set_account("u1", "renamed", "staff", email="new@example.org")
    provider.set_account("u2", "mara", "staff", email="mara@example.org", email_verified=True)
    sign_in("u1")
    sign_in("u2")
    assert dict(Identity.objects.values_list("subject", "user__username")) == {"u1": "mara", "u2": "mara-2"}

    Identity.objects.update(issuer="https://previous.example.org")
    assert sign_in("u1").client.session["_auth_user_id"] == str(User.objects.get(username="renamed").pk)
    recheck_after(minutes=6)
    assert not Identity.objects.filter(revoked=True).exists()


def test_linking_a_local_account_requires_its_password(provider):
    make_user("root", Role.ADMINISTRATOR)
    local = make_user("mara", Role.OPERATOR)
    User.objects.filter(pk=local.pk).update(email="mara@example.org")
    assert "A member named “mara” already exists" in sign_in().text
    assert not Identity.objects.exists()

    client, other_device, token = signed_in(local), signed_in(local), create_api_token("mara")
    assert client.post("/account/sso/link", {"password": "wrong"}).status_code == 422
    leaving = client.post("/account/sso/link", {"password": PASSWORD})
    client.get(authorize(leaving.context["url"], "u1"))
    local.refresh_from_db()
    assert (local.kind, local.has_usable_password(), local.identity.subject) == ("oidc", False, "u1")
    assert list_roles("mara") == ["operator on all brokers", "viewer on all brokers"]
    assert (is_signed_in(client), is_signed_in(other_device), get_token_status(token)) == (True, False, 200)


def test_last_local_administrator_cannot_switch_to_sso(provider):
    map_role("staff", Role.ADMINISTRATOR)
    sign_in()
    provider.set_account("u2", "root", "staff")
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    leaving = client.post("/account/sso/link", {"password": PASSWORD})
    page = client.get(authorize(leaving.context["url"], "u2"), follow=True)
    assert "last local administrator" in read_html(page)
    assert User.objects.get(username="root").check_password(PASSWORD)


def test_roles_are_updated_when_groups_change(provider):
    shop, payments, other = make_broker("shop"), Team.objects.create(name="Payments"), Team.objects.create(name="SRE")
    map_role("pay", Role.OPERATOR, shop, "pay-*", Permission.REPLAY)
    for team in (payments, other):
        save_mapping(get_command_line_actor(), GroupMapping(group="pay", team=team))
    sign_in()
    mara = User.objects.get(username="mara")
    Membership.objects.create(user=mara, team=other)
    people.grant_role(get_command_line_actor(), mara, Role.VIEWER, shop, "pay-*")

    provider.set_account("u1", "mara", "staff", "pay")
    recheck_after(minutes=4)
    assert mara.teams.count() == 1
    recheck_after(minutes=2)
    assert "operator on shop, vhosts pay-* (can replay messages)" in list_roles("mara")
    assert set(mara.teams.all()) == {payments, other}

    provider.set_account("u1", "mara", "staff")
    recheck_after(minutes=6)
    assert list_roles("mara") == ["viewer on all brokers", "viewer on shop, vhosts pay-*"]
    assert list(mara.teams.all()) == [other]
    recheck_after(minutes=6)
    assert AuditEntry.objects.filter(action="user.sync_groups").count() == 3


def test_user_without_a_mapped_group_loses_access(provider):
    client, token = sign_in().client, create_api_token("mara")
    people.grant_role(get_command_line_actor(), User.objects.get(username="mara"), Role.ADMINISTRATOR, None)
    key, epoch = client.session.session_key, get_rights_epoch()
    assert get_session_user(key) is not None
    provider.set_account("u1", "mara", "alumni")
    recheck_after(minutes=6)
    assert (is_signed_in(client), get_token_status(token), get_session_user(key)) == (False, 401, None)
    assert get_rights_epoch() > epoch
    assert "none of your groups has a role" in Page.open(client, "/").text
    assert "Your groups: “alumni”" in sign_in().text

    provider.set_account("u1", "mara", "staff")
    recheck_after(minutes=6)
    assert (is_signed_in(client), get_token_status(token)) == (False, 200)


def test_deleting_a_mapping_applies_immediately(provider):
    client = sign_in().client
    delete_mapping(get_command_line_actor(), map_role("staff", Role.VIEWER))
    assert (is_signed_in(client), list_roles("mara")) == (False, [])


def test_access_survives_a_short_provider_outage(provider, settings):
    client, token = sign_in().client, create_api_token("mara")
    working = settings.WARREN_SSO
    closed = {"WARREN_OIDC_DISCOVERY_URL": f"http://127.0.0.1:{free_port()}"}
    settings.WARREN_SSO = load_sso_settings(provider.environment | closed)
    recheck_after(hours=23)
    assert (is_signed_in(client), get_token_status(token)) == (True, 200)
    page = Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), "/settings/members")
    assert "Warren can't verify 1 member. The identity provider at 127.0.0.1" in page.text

    epoch = get_rights_epoch()
    recheck_after(minutes=61)
    assert (is_signed_in(client), get_token_status(token)) == (False, 401)
    assert get_rights_epoch() > epoch
    assert "couldn't verify your account for 24 hours" in Page.open(client, "/").text
    settings.WARREN_SSO = working
    recheck_members()
    assert get_token_status(token) == 200


def test_wrong_client_secret_does_not_revoke_access(provider, settings):
    client = sign_in().client
    settings.WARREN_SSO = load_sso_settings(provider.environment | {"WARREN_OIDC_CLIENT_SECRET": "wrong"})
    recheck_after(minutes=6)
    assert is_signed_in(client)
    assert "WARREN_OIDC_CLIENT_SECRET" in Identity.objects.get().check_error
    app.tasks["dashboard.accounts.sso.tasks.recheck_members"]()
    assert "WARREN_OIDC_CLIENT_SECRET" in TaskStatus.objects.get().error


def test_member_without_refresh_token_must_sign_in_again(provider, settings):
    settings.WARREN_SSO = load_sso_settings(provider.environment | {"WARREN_OIDC_CLIENT_ID": "no-refresh"})
    client, token = sign_in().client, create_api_token("mara")
    assert (
        "no refresh token for 1 member."
        in Page.open(signed_in(make_user("a", Role.ADMINISTRATOR)), "/settings/members").text
    )
    recheck_after(hours=25)
    refused = Client().get("/api/v1/tokens", headers={"Authorization": f"Bearer {token}"})
    assert "suspended until its owner signs in" in refused.json()["detail"]
    assert sign_in_without_consent(client) == "/"
    assert get_token_status(token) == 200


def test_outdated_group_refresh_does_not_overwrite_a_new_sign_in(provider, monkeypatch):
    sign_in()
    provider.set_account("u1", "mara")
    store = recheck._save_refresh_result

    def sign_in_first(*arguments):
        provider.set_account("u1", "mara", "staff")
        sign_in()
        store(*arguments)

    monkeypatch.setattr(recheck, "_save_refresh_result", sign_in_first)
    recheck_after(minutes=6)
    assert list_roles("mara") == ["viewer on all brokers"]


def test_refresh_token_survives_key_rotation(provider, settings):
    sign_in()
    new_key = Fernet.generate_key().decode()
    settings.WARREN_SECRET_KEYS = [new_key, *settings.WARREN_SECRET_KEYS]
    call_command("rotate_keys")
    settings.WARREN_SECRET_KEYS = [new_key]
    provider.set_account("u1", "mara", "staff", "new")
    recheck_after(minutes=6)
    assert Identity.objects.get().groups == ["new", "staff"]


def test_callback_works_once_and_only_in_the_same_browser(provider):
    client = Client()
    callback = authorize(client.get("/account/sso/sign-in", {"next": "https://elsewhere.example/"}).url, "u1")
    assert "started in another browser" in Page(Client().get(callback, follow=True)).text
    assert client.get(authorize(client.get(callback).url, "u1")).url == "/"
    client.logout()
    client.get(callback)
    assert not is_signed_in(client)


def test_deactivated_member_is_refused(provider):
    sign_in()
    people.deactivate_member(get_command_line_actor(), User.objects.get(username="mara"))
    assert "Your Warren account is deactivated." in sign_in().text
    assert AuditEntry.objects.filter(action="user.sign_in", outcome="refused", who="mara").exists()


def test_wrong_discovery_url_is_reported(provider, settings):
    settings.WARREN_SSO = load_sso_settings(provider.environment | {"WARREN_OIDC_DISCOVERY_URL": f"{provider.url}/x"})
    text = Page.open(Client(), "/account/sso/sign-in").text
    assert "HTTP 404" in text
    assert "check WARREN_OIDC_DISCOVERY_URL" in text


def test_default_scopes_come_from_the_discovery_document(provider, settings):
    assert OidcClient(settings.WARREN_SSO.oidc).scopes == ["openid", "profile", "email", "groups", "offline_access"]


@pytest.mark.slow
def test_consent_is_requested_until_there_is_a_refresh_token(provider):
    client = Client()
    assert "prompt" not in client.get("/account/sso/sign-in").url
    declined = client.get(authorize(sign_in_without_consent(client), "nobody"), follow=True)
    assert "can't renew your access" in Page(declined).text
    assert is_signed_in(client)

    sign_in()
    assert sign_in_without_consent(client) == "/"
    assert AuditEntry.objects.filter(action="user.sign_in").count() == 3
    recheck_after(minutes=6)
    assert is_signed_in(client)
    provider.remove_account("u1")
    recheck_after(minutes=6)
    assert not is_signed_in(client)


@pytest.mark.slow
def test_no_consent_request_follows_a_sign_in_with_a_refresh_token(provider):
    client = Client()
    # This makes the provider issue the token unasked, as Entra ID does.
    assert client.get(authorize(client.get("/account/sso/sign-in").url + "&prompt=consent", "u1")).url == "/"
    assert Identity.objects.get().sealed_refresh_token


@pytest.mark.slow
@pytest.mark.parametrize(("failure", "checks"), [((500, "invalid_request"), 3), ((503, ""), 10)])
def test_member_who_keeps_failing_alone_loses_access_until_a_check_succeeds(provider, failure, checks):
    provider.set_account("u2", "noor", "staff")
    mara, noor, token = sign_in().client, sign_in("u2").client, create_api_token("mara")
    provider.configure(failures={"u1": failure})
    for _ in range(checks):
        assert is_signed_in(mara)
        recheck_after(minutes=5)
    assert (is_signed_in(mara), get_token_status(token), is_signed_in(noor)) == (False, 401, True)
    assert "repeatedly failed to verify" in Page.open(mara, "/").text
    provider.configure(failures={})
    recheck_after(minutes=5)
    assert get_token_status(token) == 200


@pytest.mark.slow
@pytest.mark.parametrize(
    "failures",
    [dict.fromkeys(("u1", "u2"), (500, "invalid_request")), {"u1": (429, "")}, {"u1": (401, "invalid_client")}],
)
def test_outage_rate_limit_or_expired_secret_keeps_the_full_grace_period(provider, failures):
    provider.set_account("u2", "noor", "staff")
    mara = sign_in().client
    sign_in("u2")
    recheck_after(minutes=5)
    provider.configure(failures=failures)
    for _ in range(11):
        sign_in("u2")  # A sign-in doesn't show that refreshing works.
        recheck_after(minutes=5)
    assert Identity.objects.get(subject="u1").check_error
    assert is_signed_in(mara)
