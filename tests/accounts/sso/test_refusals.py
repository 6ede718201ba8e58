"""Refused single sign-on attempts in the audit log."""

import pytest

from dashboard.accounts.models import AuditEntry, Role
from dashboard.accounts.rights import load_rights
from dashboard.accounts.sso.backend import audit_refused_sign_in
from dashboard.accounts.sso.claims import Profile, SsoError
from dashboard.accounts.sso.identities import get_or_create_authorized_member
from dashboard.audit_log.records import build_audit_record, prefetch_entry_details
from tests.accounts.sso.helpers import map_role
from tests.support.builders import make_user

ISSUER = "https://id.example.org"


@pytest.mark.django_db
def test_refused_sign_in_is_not_attributed_to_another_member(rf):
    rights = load_rights(make_user("root", Role.ADMINISTRATOR))
    map_role("staff", Role.VIEWER)
    first, second, stranger = (
        Profile(ISSUER, subject, name, ("staff",)) for subject, name in (("u1", "mara"), ("u2", "mara"), ("u3", "root"))
    )
    get_or_create_authorized_member(first)
    get_or_create_authorized_member(second)
    for profile in (second, stranger):
        audit_refused_sign_in(rf.get("/"), SsoError("Refused."), profile)

    records = [
        build_audit_record(rights, row) for row in prefetch_entry_details(AuditEntry.objects.filter(outcome="refused"))
    ]
    assert {record.user: record.details for record in records} == {
        "mara-2": {"issuer": ISSUER, "subject": "u2"},
        "root (not a member)": {"issuer": ISSUER, "subject": "u3"},
    }
    assert all(record.finished_at >= record.at for record in records)
