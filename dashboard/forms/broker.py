"""The form that adds or edits a broker. Its checks are shared with the API, in dashboard.acting.broker_form."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from django import forms

from brokers.rabbitmq.endpoint import without_credentials
from brokers.registry.credentials import SECRETS
from brokers.registry.settings import COLUMNS, BrokerInput
from dashboard.acting.broker_form import BLANK, EnteredBroker, enter, problems
from dashboard.forms.base import Form
from dashboard.forms.fields import KEPT, Checkbox, Name, Number, Secret, Text, WholeNumber

# Sections that are collapsed until one of their fields is set.
_SECTIONS: Final = {
    "messages": ("acting_username", "acting_password", "amqp_urls"),
    "tls": ("verify_tls", "ca_pem", "client_cert_pem", "client_key_pem"),
    "polling": tuple(name for name in (*COLUMNS, *SECRETS) if name.startswith(("cadence_", "budget_", "prometheus_"))),
}
_CERTIFICATE: Final = "-----BEGIN CERTIFICATE-----"


class _Urls(Text):
    """One or more URLs. Credentials that were typed into them are never rendered."""

    def to_python(self, value: str | None) -> str:
        return value or ""

    def prepare_value(self, value: str | None) -> str:
        return without_credentials(value or "")


class _Percent(Number):
    """Also accepts a decimal comma: a percentage has no thousands."""

    def to_python(self, value: str | None) -> Any:
        return super().to_python(value and value.replace(",", "."))


class BrokerForm(Form):
    """Validation sets `entered`. A blank secret keeps the stored one, and a blank number is the default."""

    name = Name("Display name", mono=False, attrs={"maxlength": 80})
    production = Checkbox(
        "Production", "Show a “Production” label next to this broker's name. Load tests require a typed confirmation."
    )
    management_url = _Urls(
        "Management URL",
        "Enter the management URL of any node, or of a load balancer in front of the nodes.",
        example="http://rabbit.example:15672",
        mono=True,
        attrs={"maxlength": 500},
    )
    signs_in = Text(
        widget=forms.RadioSelect(choices=[("password", "Username and password"), ("token", "Bearer token")])
    )
    username = Name("Monitoring user", attrs={"maxlength": 255})
    password = Secret("Password")
    token = Secret("Bearer token", "For brokers that accept OAuth 2 tokens.")
    acting_username = Name(
        "Management user",
        "Warren uses this RabbitMQ user to access messages and make changes. Leave blank to use the monitoring user.",
        attrs={"maxlength": 255},
    )
    acting_password = Secret("Management user’s password")
    amqp_urls = _Urls(
        "AMQP URLs",
        "One per line. Leave blank to detect the URLs automatically. You must enter the URLs if the AMQP port is "
        "remapped, for example by Docker.",
        example="amqps://rabbit-1.example:5671",
        rows=2,
    )
    verify_tls = Checkbox("Verify the server's certificate")
    ca_pem = Text(
        "CA certificate",
        "Warren trusts this certificate instead of the system's CA certificates.",
        example=_CERTIFICATE,
        rows=4,
    )
    client_cert_pem = Text("Client certificate", example=_CERTIFICATE, rows=4)
    client_key_pem = Secret(
        "Client key",
        "The key must not have a passphrase. It is stored encrypted.",
        example="-----BEGIN PRIVATE KEY-----",
        rows=4,
    )
    cadence_s = WholeNumber(
        "Polling interval",
        "RabbitMQ updates its own statistics every 5 s. Warren polls a slow broker less often.",
        unit="seconds",
        error_messages={"invalid": "Enter the interval in whole seconds."},
    )
    budget_percent = _Percent(
        "Broker time budget (%)",
        "Warren polls less often if the broker spends more than this percentage of its time answering Warren.",
        error_messages={"invalid": "Enter the time budget as a number."},
    )
    budget_kb_s = WholeNumber(
        "Traffic budget (kB/s)",
        "This limit applies to the total polling traffic from all nodes.",
        error_messages={"invalid": "Enter the traffic budget as a whole number."},
    )
    prometheus_urls = _Urls(
        "Prometheus URLs",
        "One line per node. Leave blank to detect the URLs automatically.",
        example="http://rabbit-1.example:15692",
        rows=3,
    )
    prometheus_username = Name(
        "Prometheus user",
        "Enter a user only if a proxy in front of the endpoint requires authentication.",
        attrs={"maxlength": 255},
    )
    prometheus_password = Secret("Prometheus password")
    prometheus_ca_pem = Text(
        "Prometheus CA certificate",
        "Leave blank to use the CA certificate from the TLS section. The “Verify the server's certificate” "
        "setting also applies to Prometheus URLs.",
        example=_CERTIFICATE,
        rows=4,
    )

    entered: EnteredBroker

    def __init__(
        self, data: Mapping[str, Any] | None, stored: BrokerInput | None = None, broker_id: int | None = None
    ) -> None:
        super().__init__(data, initial=_initial(stored or BLANK))
        self.stored, self.broker_id = stored, broker_id
        for name in SECRETS:
            if stored and getattr(stored, name):
                self.fields[name].widget.attrs["placeholder"] = KEPT

    def lock_urls(self) -> None:
        """Show the URLs as read-only. The permission check is what refuses a change."""
        for field in self:
            if isinstance(field.field, _Urls):
                field.field.widget.attrs["readonly"] = True
                field.help_text = "Only administrators of all brokers can change this setting."

    @property
    def opened(self) -> set[str]:
        """The sections with an error, or with a value that isn't the default."""
        default = _initial(BLANK)
        changed = {*self.errors, *(name for name in COLUMNS if (self[name].value() or "") != (default[name] or ""))}
        return {section for section, names in _SECTIONS.items() if changed.intersection(names)}

    def clean(self) -> None:
        """Apply the values to the stored broker, and check the result."""
        values = {name: getattr(BLANK, name) if value is None else value for name, value in self.cleaned_data.items()}
        values |= {name: [text] for name, text in values.items() if name.endswith("_urls")}
        self.entered = enter(self.stored or BLANK, values, by_token=values["signs_in"] == "token")
        self.add_problems(problems(self.entered, self.stored, self.broker_id))


def _initial(broker: BrokerInput) -> dict[str, Any]:
    """Return a broker's settings, without its secrets, as a browser would submit them."""

    def show(value: object) -> object:
        if isinstance(value, tuple):
            return "\n".join(value)
        return value if isinstance(value, bool | str) else f"{value:g}"

    return {name: show(getattr(broker, name)) for name in COLUMNS} | {
        "signs_in": "token" if broker.token else "password"
    }
