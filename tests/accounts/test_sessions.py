"""Listing and revoking sessions, and their lifetimes."""

from typing import Any

import pytest
from django.test import Client

from dashboard.accounts.models import AuditEntry, Role
from dashboard.accounts.rights import get_rights_epoch
from dashboard.accounts.sessions import DETAILS_KEY, get_session_user, list_active_sessions
from tests.accounts.second_factor.helpers import enter_password, is_signed_in
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db
FIREFOX = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"


def age_session(client: Client, minutes: int) -> None:
    session = client.session
    details = session[DETAILS_KEY]
    session[DETAILS_KEY] = details | {name: details[name] - minutes * 60 for name in ("started", "active")}
    session.save()


def test_member_lists_and_revokes_own_sessions() -> None:
    noor = make_user("noor", Role.VIEWER)
    laptop, phone = enter_password(noor, HTTP_USER_AGENT=FIREFOX), enter_password(noor)
    stranger, key = enter_password(make_user("ada", Role.OPERATOR)), laptop.session.session_key
    page = phone.get("/account/security").text
    assert "Firefox on Linux" in page
    assert key not in page
    revoke = {"session": next(one.id for one in list_active_sessions(noor) if one.key == key)}
    stranger.post("/account/sessions/revoke", revoke)
    assert stranger.post(f"/settings/members/{noor.pk}/sessions/revoke", revoke).status_code == 403
    assert stranger.get(f"/settings/members/{noor.pk}/security").status_code == 403
    assert is_signed_in(laptop)
    epoch = get_rights_epoch()
    phone.post("/account/sessions/revoke", revoke)
    assert (is_signed_in(laptop), is_signed_in(phone), get_session_user(key)) == (False, True, None)
    assert get_rights_epoch() > epoch
    assert AuditEntry.objects.get(action="user.session.revoke").subject == "noor"
    assert "already ended" in phone.post("/account/sessions/revoke", revoke, follow=True).text


def test_administrator_can_revoke_sessions() -> None:
    noor, admin = make_user("noor", Role.VIEWER), make_user("mara", Role.ADMINISTRATOR)
    browsers, admin_browser, api = (
        [enter_password(noor) for _ in range(3)],
        enter_password(admin),
        make_api_client(admin),
    )
    sessions = api.get("/sessions?user=noor")["items"]
    limited = make_api_client(make_user("ada", (Role.ADMINISTRATOR, make_broker())))
    assert (limited.status("/sessions"), limited.status(f"/sessions/{sessions[0]['id']}", "DELETE")) == (403, 403)
    assert [api.status(f"/sessions/{sessions[0]['id']}", "DELETE") for _ in range(2)] == [204, 404]
    assert sum(map(is_signed_in, browsers)) == 2
    response = admin_browser.post(f"/settings/members/{noor.pk}/sessions/revoke", {"all": "1"}, follow=True)
    assert "Revoked 2 sessions." in response.text
    assert not any(map(is_signed_in, browsers))


def test_only_user_activity_restarts_the_idle_timeout(settings: Any) -> None:
    settings.WARREN_SESSION_IDLE_MINUTES = 30
    noor = make_user("noor", Role.VIEWER)
    for headers, stays_signed_in in (
        ({"Accept": "text/html", "Warren-Refresh": "1"}, False),
        ({"Accept": "*/*"}, False),
        ({"Accept": "text/html"}, True),
        ({"Warren-Activity": "1"}, True),
    ):
        client = enter_password(noor)
        age_session(client, 20)
        assert client.get("/account/activity", headers=headers).status_code == 204
        age_session(client, 20)
        assert (get_session_user(client.session.session_key) == noor) == stays_signed_in, headers
        assert is_signed_in(client) == stays_signed_in, headers


def test_sessions_expire_after_the_maximum_lifetime(settings: Any) -> None:
    client = enter_password(make_user("noor", Role.VIEWER))
    age_session(client, 9 * 60)
    assert client.get("/account/activity", headers={"Warren-Activity": "1"}).status_code == 204
    settings.WARREN_SESSION_MAX_HOURS = 8
    assert list_active_sessions() == []
    assert "Your session has expired" in client.get("/account/security", follow=True).text
