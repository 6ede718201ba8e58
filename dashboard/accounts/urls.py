"""URL patterns for a member's own account, and for the settings pages."""

from django.urls import path
from django.urls.resolvers import URLPattern

from dashboard.accounts.views import member_credentials, members, own_account, security, sso

# Under /account/.
account_patterns: list[URLPattern] = [
    path("sign-in", own_account.sign_in, name="sign_in"),
    path("sign-out", own_account.sign_out, name="sign_out"),
    path("invitation/<slug:secret>", own_account.accept_invitation, name="invitation"),
    path("password", own_account.change_password, name="password"),
    path("tokens", own_account.token_list, name="tokens"),
    path("tokens/<id:pk>/revoke", own_account.revoke_token, name="revoke_token"),
]
urlpatterns = [
    *members.urlpatterns,
    *member_credentials.urlpatterns,
    *sso.urlpatterns,
    *security.urlpatterns,
]
