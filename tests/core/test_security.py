"""The Content Security Policy and Cache-Control headers."""

import pytest
from django.http import HttpResponse, HttpResponsePermanentRedirect

from dashboard.core.security import NeverCacheMiddleware


@pytest.mark.django_db
@pytest.mark.parametrize("url", ["/", "/api/v1/brokers", "/no-such-page"])
def test_responses_have_a_strict_content_security_policy(client, url):
    policy = client.get(url, follow=True).headers["Content-Security-Policy"]
    directives = set(policy.split("; "))
    assert {"default-src 'none'", "script-src 'self'", "style-src 'self'", "frame-ancestors 'none'"} <= directives
    assert "unsafe" not in policy


@pytest.mark.django_db
@pytest.mark.parametrize("url", ["/", "/healthz", "/account/sign-in", "/no-such-page"])
def test_pages_are_not_cached(client, url):
    assert client.get(url).headers["Cache-Control"] == "max-age=0, no-cache, no-store, must-revalidate, private"


def test_cacheable_responses_keep_their_headers(rf):
    for response in (HttpResponse(headers={"Cache-Control": "max-age=60"}), HttpResponsePermanentRedirect("/manual/")):
        headers = dict(response.headers)
        assert dict(NeverCacheMiddleware(lambda _, response=response: response)(rf.get("/")).headers) == headers
