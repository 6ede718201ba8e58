"""The forms of the topology pages."""

from dashboard.core.forms import fields
from dashboard.core.forms.base import Form

DEFAULT_DELAYS = "5s, 30s, 5m"


class GraphForm(Form):
    """The form for filtering the topology graph and tracing a message's route through it."""

    exchange = fields.Name("Exchange", example="(default)", attrs={"list": "exchanges", "maxlength": 255})
    key = fields.Name("Routing key", attrs={"maxlength": 255})
    headers = fields.Text("Headers (JSON)", example='{"region": "eu"}', mono=True)
    around = fields.Text("Filter", example="Name", attrs={"maxlength": 255})


class SourcesForm(Form):
    """The form for selecting a queue in order to see where its messages come from."""

    queue = fields.Name("Queue", attrs={"list": "queues", "maxlength": 255})


class RetryForm(Form):
    """The form for setting up delayed retries for a queue. `plan_retry` validates the values."""

    queue = fields.Name("Queue", attrs={"list": "queues"})
    waits = fields.Text(
        "Retry delays", "Enter one delay for each retry, such as “5s, 30s, 5m”.", mono=True, initial=DEFAULT_DELAYS
    )
    letters = fields.Name(
        "Dead-letter queue", "The default is the queue name with the suffix “.dlq”.", attrs={"list": "queues"}
    )
    way = fields.OpenChoice(
        "Method",
        "Delayed retry requires a quorum queue on RabbitMQ 4.3 or later.",
        choices={"queues": "Delay queues", "delayed": "Delayed retry (built into RabbitMQ)"},
    )
