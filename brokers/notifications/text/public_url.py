"""The origin of the links in notifications.

An administrator can change the stored origin in the browser, so nothing that grants access may use it. Sign-in,
passkeys and invitations read only `settings.PUBLIC_URL`.
"""

from django.conf import settings

from brokers.alerts.models import PublicUrl


def load_link_origin() -> str:
    """Return the environment's origin, or else the stored one, or else "". No process caches the stored origin."""
    return settings.PUBLIC_URL or PublicUrl.objects.values_list("origin", flat=True).first() or ""


def store_link_origin(origin: str) -> None:
    PublicUrl.objects.update_or_create(pk=1, defaults={"origin": origin})


def build_notification_link(path: str) -> str:
    """Return the absolute URL of a path that includes the base path, or "" if the origin is unknown."""
    origin = load_link_origin()
    return f"{origin}{path}" if origin else ""
