"""Builds the URLs of problem pages."""

from collections.abc import Sequence

from django.urls import reverse

from brokers.alerts.models import Alert
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.findings.faults import ProblemIdentity


def get_problem_url(fault: ProblemIdentity) -> str:
    """Return the URL of a problem's page. The URL keeps working after the problem is resolved."""
    return f"{reverse('pages:broker_problems', args=[fault.broker_id])}/{fault.key}"


def get_alerts_url(alerts: Sequence[Alert]) -> str:
    """Link to one alert's problem page, or to the list for several. They must all have the same rule and broker."""
    first = alerts[0]
    if len(alerts) == 1:
        return get_problem_url(get_problem_identity_for_alert(first))
    return reverse("pages:broker_problems", args=[first.broker_id], query={"rule": first.rule_id})
