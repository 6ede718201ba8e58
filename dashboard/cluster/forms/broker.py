"""The form for adding or editing a broker.

It uses the same validation as the API, from dashboard.cluster.actions.broker_form.
"""

from collections.abc import Mapping
from typing import Any, Final

from django import forms

from brokers.rabbitmq.connect.typed_urls import complete_management_url
from brokers.rabbitmq.endpoint import strip_credentials
from brokers.registry.credentials import SECRETS
from brokers.registry.settings import COLUMNS, BrokerInput
from dashboard.cluster.actions.broker_form import (
    BLANK,
    SignInMethod,
    SubmittedBrokerSettings,
    get_sign_in_method,
    merge_settings,
    validate_settings,
)
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import KEPT, Checkbox, Name, Number, Secret, Text, WholeNumber
from dashboard.messages.queries.auto_scans import FOLLOW_TERMS

# Sections that are collapsed until one of their fields is set.
_SECTIONS: Final = {
    "messages": ("acting_username", "acting_password", "amqp_urls", "taps_disabled"),
    "tls": ("verify_tls", "ca_pem", "client_cert_pem", "client_key_pem", "amqp_external"),
    "provider": ("oauth_parameters", "oauth_ca_pem"),
    "polling": tuple(name for name in (*COLUMNS, *SECRETS) if name.startswith(("cadence_", "budget_", "prometheus_"))),
}
_CERTIFICATE: Final = "-----BEGIN CERTIFICATE-----"
_SIGN_IN_LABELS: Final = {
    SignInMethod.PASSWORD.value: "Username and password",
    SignInMethod.OAUTH.value: "OAuth 2 client credentials",
    SignInMethod.TOKEN.value: "Bearer token",
}


class _UrlsField(Text):
    """A field for one or more URLs. Credentials in the URLs are never rendered."""

    def to_python(self, value: str | None) -> str:
        return value or ""

    def prepare_value(self, value: str | None) -> str:
        return strip_credentials(value or "")


class _ManagementUrlField(_UrlsField):
    """Renders the completed URL, so that the user sees which scheme Warren tried."""

    def prepare_value(self, value: str | None) -> str:
        return super().prepare_value(complete_management_url((value or "").strip()))


class _PercentField(Number):
    """A percentage field. It accepts a decimal comma, since percentages need no thousands separator."""

    def to_python(self, value: str | None) -> Any:
        return super().to_python(value and value.replace(",", "."))


class BrokerForm(Form):
    """The form for a broker's settings.

    After validation, `entered` holds the new settings. If a secret such as a password is left blank, the stored one is
    kept. If a number is left blank, its default is used.
    """

    name = Name("Display name", mono=False, attrs={"maxlength": 80})
    production = Checkbox(
        "Production",
        "Labels the broker, and guards against accidental load tests.",
    )
    follow_dead_letters = Checkbox("Follow dead-letter queues", FOLLOW_TERMS)
    taps_disabled = Checkbox("Disable live taps")
    management_url = _ManagementUrlField(
        "Management URL",
        "Any node, or a load balancer.",
        example="http://rabbit.example:15672",
        mono=True,
        attrs={"maxlength": 500},
    )
    signs_in = Text(widget=forms.RadioSelect(choices=list(_SIGN_IN_LABELS.items())))
    username = Name("Monitoring user", attrs={"maxlength": 255})
    password = Secret("Password")
    token = Secret(
        "Bearer token",
        "Warren can't renew this token. For tokens that expire, choose OAuth 2 client credentials instead.",
    )
    oauth_url = _UrlsField(
        "Token URL", example="https://login.example.org/oauth2/token", mono=True, attrs={"maxlength": 500}
    )
    oauth_client_id = Text("Client ID", mono=True, attrs={"maxlength": 255})
    oauth_client_secret = Secret("Client secret")
    oauth_scope = Text(
        "Scope",
        "Separate scopes with spaces. Leave blank to get the client's default scopes.",
        example="rabbitmq.tag:monitoring rabbitmq.read:*/warren.none",
        mono=True,
    )
    oauth_parameters = Text(
        "Extra parameters",
        "Enter one name=value per line. Some providers require a parameter such as audience=rabbitmq.",
        example="audience=rabbitmq",
        rows=2,
    )
    oauth_ca_pem = Text(
        "Provider’s CA certificate", "Leave blank to use the system's CA certificates.", example=_CERTIFICATE, rows=4
    )
    acting_username = Name("Management user", "Default: the monitoring user.", attrs={"maxlength": 255})
    acting_password = Secret("Management user’s password")
    amqp_urls = _UrlsField(
        "AMQP URLs",
        "One per line. Needed only if Docker or a proxy changes the AMQP port.",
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
    amqp_external = Checkbox(
        "Sign in to AMQP with the client certificate",
        "AMQP connections sign in with the client certificate instead of a password. The management API still "
        "requires a "
        "password or token.",
    )
    cadence_s = WholeNumber(
        "Polling interval",
        "RabbitMQ updates its own statistics every 5 s. Warren polls a slow broker less often.",
        unit="seconds",
        error_messages={"invalid": "Enter the interval in whole seconds."},
    )
    budget_percent = _PercentField(
        "Polling budget (%)",
        "Halve it to poll a large broker half as often. It is not a CPU limit: at 2%, polling 10,000 queues uses "
        "about 2.5% of one core, 5% before RabbitMQ 4.0, and more without Prometheus.",
        implied_unit="%",
        error_messages={"invalid": "Enter the polling budget as a number."},
    )
    budget_kb_s = WholeNumber(
        "Traffic budget (kB/s)",
        "The estimated bandwidth that polling should use. Lower it to poll a large broker less often.",
        implied_unit="kB/s",
        error_messages={"invalid": "Enter the traffic budget as a whole number."},
    )
    prometheus_urls = _UrlsField(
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
        "Leave blank to use the CA certificate from the TLS section. Certificate verification also applies to "
        "Prometheus URLs.",
        example=_CERTIFICATE,
        rows=4,
    )

    entered: SubmittedBrokerSettings

    def __init__(
        self, data: Mapping[str, Any] | None, stored: BrokerInput | None = None, broker_id: int | None = None
    ) -> None:
        super().__init__(data, initial=_build_initial_values(stored or BLANK))
        self.stored, self.broker_id = stored, broker_id
        if stored is None:
            self.fields["name"].help_text = "Optional."
            self.initial["follow_dead_letters"] = True
        for name in SECRETS:
            if stored and getattr(stored, name):
                self.fields[name].widget.attrs["placeholder"] = KEPT

    def make_url_fields_read_only(self) -> None:
        """This only affects the display. A separate permission check rejects changes to the URLs."""
        for field in self:
            if isinstance(field.field, _UrlsField):
                field.field.widget.attrs["readonly"] = True
                field.help_text = "Only administrators of all brokers can change this setting."

    @property
    def expanded_sections(self) -> set[str]:
        """The form sections to show expanded, because they have an error or a non-default value."""
        default = _build_initial_values(BLANK)
        changed = {*self.errors, *(name for name in COLUMNS if (self[name].value() or "") != (default[name] or ""))}
        return {section for section, names in _SECTIONS.items() if changed.intersection(names)}

    def clean(self) -> None:
        """Merge the entered values with the broker's stored settings, and validate the result."""
        values = {name: getattr(BLANK, name) if value is None else value for name, value in self.cleaned_data.items()}
        values |= {name: [text] for name, text in values.items() if name.endswith("_urls")}
        sign_in = SignInMethod(values["signs_in"]) if values["signs_in"] in _SIGN_IN_LABELS else SignInMethod.PASSWORD
        self.entered = merge_settings(self.stored or BLANK, values, sign_in)
        self.add_errors(validate_settings(self.entered, self.stored, self.broker_id))


def _build_initial_values(broker: BrokerInput) -> dict[str, Any]:
    """Return a broker's settings as initial form values. Secrets are omitted."""

    def format_value(value: object) -> object:
        if isinstance(value, tuple):
            return "\n".join(value)
        return value if isinstance(value, bool | str) else f"{value:g}"

    return {name: format_value(getattr(broker, name)) for name in COLUMNS} | {
        "signs_in": get_sign_in_method(broker).value
    }
