"""Fails any test in which an action writes an audit entry that names only an ID or a count."""

import re

from django.db.models.signals import post_save

_NAMELESS = re.compile(r"(plan|replay|job) \d+|[1-9][\d,]* [a-z ]+s")


def check_new_entry(instance, created: bool, **_) -> None:
    from dashboard.audit_log.queries.targets import describe_target  # noqa: PLC0415 - Django isn't set up at import

    # `act` creates an entry without an outcome. Tests that build their own entries set one.
    if created and not instance.outcome:
        target = describe_target(instance, instance.intent)
        assert not _NAMELESS.fullmatch(target), f"Add the names to the details of {instance.action}: {target}"


def pytest_sessionstart() -> None:
    post_save.connect(check_new_entry, sender="accounts.AuditEntry")
