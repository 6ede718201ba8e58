"""Template tags for messages/message_pane.html."""

from django import template
from django.urls import reverse

from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.messages.queries.message_view import MessageView

register = template.Library()


@register.simple_tag(takes_context=True)
def reveal_url(context: template.RequestContext, message: MessageView) -> str:
    """Return the URL of the dialog that reveals a message's masked content, or "" if the user may not reveal it."""
    if context.get("is_live"):
        # The message is not stored, so values can be revealed only when a tap starts.
        return ""
    broker_id = context["broker"].pk
    vhost, name = (str(template.Variable(f"queue.{part}").resolve(context)) for part in ("vhost", "name"))
    if not get_request_rights(context.request).has_permission(Permission.REVEAL, broker_id, vhost, name):
        return ""
    query: dict[str, str | int] = {"vhost": vhost, "name": name, "position": message.number, "digest": message.digest}
    if message.archive_id:
        query["archived"] = message.archive_id
    elif scan := context.get("scan"):
        query["scan"] = scan.pk
    elif start := context.get("begin"):
        query["from"] = start
    return reverse("pages:reveal_message", args=[broker_id], query=query)
