"""Single sign-on template tags for the sign-in page and the account menu."""

from dataclasses import dataclass

from django import template
from django.conf import settings
from django.contrib.auth import SESSION_KEY
from django.http import HttpRequest

from dashboard.accounts.sso import identities
from dashboard.accounts.sso.claims import SsoError
from dashboard.accounts.sso.models import Identity
from dashboard.accounts.sso.proxy import read_profile_from_headers

register = template.Library()


@dataclass(frozen=True, slots=True)
class SignInOptions:
    """The single sign-on options to show on the sign-in page.

    - `provider` is the name of the OpenID Connect provider, or "" if there is none.
    - `proxy_user` is the user that the reverse proxy has authenticated, or "" if there is none.
    - `problem` explains why a sign-in failed or why the user was signed out.
    """

    provider: str
    proxy_user: str
    problem: str
    administrators_only: bool


@register.simple_tag
def sign_in_options(request: HttpRequest) -> SignInOptions:
    proxy_user = problem = ""
    try:
        if profile := read_profile_from_headers(request):
            identities.validate_member_can_sign_in(profile)
            proxy_user = profile.username
    except SsoError as error:
        problem = str(error)
    if not problem and not proxy_user and SESSION_KEY in request.session:
        identity = Identity.objects.select_related("user").filter(user=request.session[SESSION_KEY]).first()
        problem = (
            identities.explain_why_session_ended(identity) if identity and identity.user.has_access_expired else ""
        )
    oidc = settings.WARREN_SSO.oidc
    return SignInOptions(oidc.name if oidc else "", proxy_user, problem, not settings.WARREN_PASSWORD_SIGN_IN)


@register.simple_tag
def sso_enabled() -> bool:
    """Return whether single sign-on is configured, through either OpenID Connect or a reverse proxy."""
    return bool(settings.WARREN_SSO.enabled)
