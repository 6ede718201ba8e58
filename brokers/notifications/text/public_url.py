"""The origin of the links in notifications.

An administrator can change the stored origin in the browser, so nothing that grants access may use it. Sign-in,
passkeys and invitations read only `settings.PUBLIC_URL`.
"""

from django.conf import settings
from msgspec.structs import replace

from brokers.alerts.models import PublicUrl
from brokers.notifications.message import Message, append_to_object_lines


def load_link_origin() -> str:
    """Return the environment's origin, or else the stored one, or else "". No process caches the stored origin."""
    return settings.PUBLIC_URL or PublicUrl.objects.values_list("origin", flat=True).first() or ""


def store_link_origin(origin: str) -> None:
    PublicUrl.objects.update_or_create(pk=1, defaults={"origin": origin})


def load_public_url() -> str:
    """Return the URL of Warren's home page, or "" if the origin is unknown."""
    origin = load_link_origin()
    return origin and origin + settings.WARREN_BASE_PATH


def add_link_origin(message: Message) -> Message:
    """Turn a stored message's paths into URLs, or remove them if the origin is unknown."""
    origin = load_link_origin()

    def build_url(link: str) -> str:
        if not link.startswith("/"):
            return link  # Warren 1.3 stored absolute URLs
        return origin and origin + link

    inline = {one.line: one.links for one in message.objects if one.links and origin}
    endings = {line: "".join(f" {label}{origin}{path}" for label, path in links) for line, links in inline.items()}
    objects = tuple(replace(one, links=()) for one in message.objects)
    linked = replace(message, link=build_url(message.link), expect_link=build_url(message.expect_link), objects=objects)
    return append_to_object_lines(linked, endings)
