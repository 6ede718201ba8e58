"""The form for configuring how Warren listens to a broker's events."""

from dashboard.core.forms import fields
from dashboard.core.forms.base import Form


class ListenerForm(Form):
    """The vhost is not checked against the broker until the listener is enabled."""

    vhost = fields.Name(
        "Event vhost",
        max_length=255,
        help_text="Keep “/” unless the broker sets event_exchange.vhost. Events from all vhosts arrive there.",
    )
