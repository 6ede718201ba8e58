"""Tells an identity provider's outage from its rejection of a request."""

from __future__ import annotations

import pytest

from dashboard.accounts.sso.http import ProviderDownError, ProviderSession, RejectedError
from tests.alerts.receivers import http_receiver, status


def test_rate_limit_and_server_error_count_as_an_outage() -> None:
    with http_receiver() as provider, ProviderSession() as session:
        for code, error in ((429, ProviderDownError), (500, ProviderDownError), (400, RejectedError)):
            provider.answer = status(code)
            with pytest.raises(error, match=f"HTTP {code}"):
                session.post(provider.url, data={"grant_type": "refresh_token"})
