"""The fields above the topology graph."""

from __future__ import annotations

from dashboard.forms import fields
from dashboard.forms.base import Form


class GraphForm(Form):
    """A message to trace, and a filter. Errors are shown beside the graph, in place of the route."""

    exchange = fields.Name("Exchange", example="(default)", attrs={"list": "exchanges", "maxlength": 255})
    key = fields.Name("Routing key", attrs={"maxlength": 255})
    headers = fields.Text("Headers (JSON)", example='{"region": "eu"}', mono=True)
    around = fields.Text("Filter", example="Name", attrs={"maxlength": 255})
