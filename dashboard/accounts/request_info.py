"""Determines the client's IP address and the public URL of a request."""

import ipaddress
from contextlib import suppress

from django.conf import settings
from django.http import HttpRequest


def get_client_ip_address(request: HttpRequest) -> str | None:
    """Return the client's IP address, or None if the request has none (over a Unix socket, for example).

    Anyone can forge X-Forwarded-For, so the header is used only if WARREN_PROXIES gives the number of trusted proxies.
    Each proxy appends one address, so with N proxies the client is the Nth address from the right.
    """
    proxies: int = settings.WARREN_PROXIES
    if proxies > 0:
        hops = [hop.strip() for hop in request.META.get("HTTP_X_FORWARDED_FOR", "").split(",") if hop.strip()]
        if len(hops) >= proxies:
            return _parse_ip_address(hops[-proxies])
    return _parse_ip_address(request.META.get("REMOTE_ADDR", ""))


def build_public_url(request: HttpRequest, path: str) -> str:
    """Return an absolute URL that works in the user's browser, even behind a proxy that rewrites the Host header."""
    own = request.build_absolute_uri(path)
    if not settings.PUBLIC_URL or own.removesuffix(path) in settings.CSRF_TRUSTED_ORIGINS:
        return own
    return f"{settings.PUBLIC_URL}{path}"


def _parse_ip_address(text: str) -> str | None:
    # Some proxies add the port: `203.0.113.7:49152`, `[2001:db8::7]:49152`.
    for written in (text, text.rpartition(":")[0]):
        with suppress(ValueError):
            return str(ipaddress.ip_address(written.strip("[]")))
    return None
