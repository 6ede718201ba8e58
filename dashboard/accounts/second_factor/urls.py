"""URLs under /account/second-factor."""

from django.urls import include, path

from dashboard.accounts.second_factor import enroll
from dashboard.accounts.second_factor.verify import verify_second_factor

_enrollment = [
    path("required", enroll.choose_second_factor, name="required"),
    path("app", enroll.add_authenticator_app, name="add_app"),
    path("passkey", enroll.add_passkey, name="add_passkey"),
    path("<id:pk>/remove", enroll.remove_factor, name="remove"),
    path("recovery-codes", enroll.show_recovery_codes, name="codes"),
    path("recovery-codes/regenerate", enroll.regenerate_codes, name="regenerate_codes"),
]
urlpatterns = [
    # allauth's login stage redirects to this name.
    path("verify", verify_second_factor, name="mfa_authenticate"),
    path("", include((_enrollment, "second_factor"))),
]
