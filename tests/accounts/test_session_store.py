"""Single sign-on sessions work across an upgrade, although the backend's module has moved since they were stored."""

import pytest
from django.conf import settings
from django.contrib.auth import BACKEND_SESSION_KEY, HASH_SESSION_KEY, SESSION_KEY
from django.contrib.sessions.backends.db import SessionStore as ReleasedStore
from django.test import Client

from dashboard.accounts.models import User
from dashboard.accounts.sessions import list_active_sessions
from dashboard.accounts.sso.backend import BACKEND

pytestmark = pytest.mark.django_db
RELEASED_BACKEND = "dashboard.sso.backend.SsoBackend"


def test_session_of_an_earlier_release_stays_signed_in():
    user = User.objects.create_user("ada")
    stored = ReleasedStore()
    stored.update(
        {
            SESSION_KEY: str(user.pk),
            BACKEND_SESSION_KEY: RELEASED_BACKEND,
            HASH_SESSION_KEY: user.get_session_auth_hash(),
        }
    )
    stored.create()
    client = Client()
    client.cookies[settings.SESSION_COOKIE_NAME] = stored.session_key

    assert [session.key for session in list_active_sessions(user)] == [stored.session_key]
    assert client.get("/account/tokens").status_code == 200


def test_earlier_release_can_read_a_new_session():
    client = Client()
    client.force_login(User.objects.create_user("ada"), BACKEND)

    assert ReleasedStore(client.session.session_key)[BACKEND_SESSION_KEY] == RELEASED_BACKEND
