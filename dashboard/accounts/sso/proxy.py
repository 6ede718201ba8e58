"""Signs users in based on the headers that a trusted reverse proxy sets."""

from collections.abc import Callable
from datetime import timedelta
from ipaddress import IPv6Address, ip_address
from typing import Any

from django.conf import settings
from django.contrib.auth import logout
from django.contrib.auth.models import AnonymousUser
from django.core.exceptions import MiddlewareNotUsed
from django.http import HttpRequest
from django.utils.deprecation import MiddlewareMixin

from brokers.core import clock
from dashboard.accounts.models import User
from dashboard.accounts.sso.backend import audit_refused_sign_in, start_session
from dashboard.accounts.sso.claims import Profile, SsoError, clean_group_names, is_storable_claim
from dashboard.accounts.sso.identities import get_or_create_authorized_member
from dashboard.accounts.sso.models import PROXY_ISSUER, Identity
from dashboard.core.config.sso import ProxyConfig

# How often unchanged headers are written to the database.
_CONFIRM_INTERVAL = timedelta(minutes=1)


def read_profile_from_headers(request: HttpRequest) -> Profile | None:
    """Return the user that a trusted proxy's headers name, or else None. Raises SsoError if a header is invalid."""
    config: ProxyConfig | None = settings.WARREN_SSO.proxy
    if config is None or not _is_trusted_proxy(config, request.META.get("REMOTE_ADDR", "")):
        return None
    subject = _read_header(request, config.user_header)
    if not subject:
        return None
    # Repeated headers are joined with commas, so a comma can mean that the proxy kept a client's header.
    if "," in subject or not is_storable_claim(subject):
        raise SsoError(f"The proxy sent an invalid {config.user_header} header. The header must contain one user ID.")
    groups = _read_header(request, config.groups_header).split(config.groups_separator)
    name = _read_header(request, config.name_header)
    username = name if is_storable_claim(name) else subject
    return Profile(PROXY_ISSUER, subject, username, clean_group_names(group.strip() for group in groups))


def _sign_in(request: HttpRequest) -> None:
    """Sign in the user that a trusted proxy's headers name, if any. A refusal is audited instead of raised."""
    profile = None
    try:
        profile = read_profile_from_headers(request)
        if profile is not None:
            start_session(request, get_or_create_authorized_member(profile))
    except SsoError as error:
        audit_refused_sign_in(request, error, profile)


class ProxyAuthMiddleware(MiddlewareMixin):
    """Signs in the user named in a trusted proxy's headers, and signs them out if the headers stop naming them.

    Users who signed in with a password are not affected. API requests never start or extend a session, because proxies
    often let them through unauthenticated, so their headers could be forged.
    """

    def __init__(self, get_response: Callable[..., Any]) -> None:
        if settings.WARREN_SSO.proxy is None:
            raise MiddlewareNotUsed
        super().__init__(get_response)

    def process_view(self, request: HttpRequest, view: Callable[..., Any], *_: Any) -> None:
        """Sign the user in or out according to the proxy's headers, before Django checks that they are signed in."""
        user, is_page = request.user, getattr(view, "login_required", True)
        if (
            isinstance(user, User)
            and user.kind == User.Kind.PROXY
            and not _verify_proxy_session(request, user, is_page=is_page)
        ):
            logout(request)
        # A local member who must still set up a second factor is anonymous, but has a session.
        has_session = request.user.is_authenticated or hasattr(request, "enrolling_user")
        if not has_session and is_page:
            _sign_in(request)


def _verify_proxy_session(request: HttpRequest, user: User, *, is_page: bool) -> bool:
    """Return whether the proxy's headers still identify the signed-in user.

    If the headers list different groups than before, the effect depends on `is_page`. For a page request, the user's
    roles are updated. For an API request, `request.user` is set to anonymous.
    """
    try:
        profile = read_profile_from_headers(request)
        identity = Identity.objects.filter(user=user, subject=profile.subject).first() if profile else None
        if profile is None or identity is None:
            return False
        groups_changed = identity.groups != list(profile.groups)
        if is_page and (groups_changed or identity.confirmed_at < clock.now() - _CONFIRM_INTERVAL):
            get_or_create_authorized_member(profile)
        elif groups_changed:
            request.user = AnonymousUser()
    except SsoError:
        return False
    return True


def _is_trusted_proxy(config: ProxyConfig, peer: str) -> bool:
    """Return whether the TCP peer is a trusted proxy. X-Forwarded-For is ignored, as clients can set it."""
    try:
        address = ip_address(peer)
    except ValueError:
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    return any(address in network for network in config.networks)


def _read_header(request: HttpRequest, name: str) -> str:
    """Return a header's UTF-8 text. Django decodes headers as Latin-1. Raises SsoError."""
    value = request.headers.get(name, "").strip(" \t") if name else ""
    try:
        return value.encode("latin-1").decode()
    except UnicodeError:
        raise SsoError(f"The proxy's {name} header is not UTF-8. Configure the proxy to send UTF-8.") from None
