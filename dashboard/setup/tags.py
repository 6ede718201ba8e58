"""The link from Overview to the setup checklist."""

from django import template

from dashboard.accounts.rights import Rights
from dashboard.setup.queries.checklist import has_open_item

register = template.Library()


@register.inclusion_tag("setup/link.html")
def setup_link(rights: Rights) -> dict[str, bool]:
    return {"is_shown": rights.is_global_admin and has_open_item()}
