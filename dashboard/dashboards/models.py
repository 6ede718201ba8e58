"""The model for dashboards and their panels."""

import secrets
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from typing import Any, ClassVar, Final, Literal
from urllib.parse import parse_qs

from django.db import models
from django.db.models.signals import pre_delete
from django.dispatch import receiver
from django.urls import reverse

from dashboard.accounts.models import User
from dashboard.charts.plots.chart_url import ChartUrl, parse_chart_url

NAME_LENGTH: Final = 100
MAX_PANELS: Final = 24
Area = Literal["all", "cluster", "applications"]
AREAS: Final[dict[Area, str]] = {
    "all": "Open problems",
    "cluster": "Brokers and nodes",
    "applications": "Queues and clients",
}


@dataclass(frozen=True, slots=True)
class ProblemFilter:
    """The open problems that a panel lists. `team` is a team's ID."""

    area: Area = "all"
    team: int | None = None


@dataclass(frozen=True, slots=True)
class Panel:
    """A chart, a number tile or a list of problems. Without a title, one is generated from what each viewer sees."""

    chart: ChartUrl
    title: str = ""
    id: str = field(default_factory=lambda: secrets.token_hex(4))
    # The user who last saved the whole chart, and therefore knows its name patterns.
    author_id: int | None = None
    # If this is set, the chart is empty.
    problems: ProblemFilter | None = None

    @property
    def is_empty(self) -> bool:
        return not (self.chart.sources or self.chart.tops or self.problems)


class Dashboard(models.Model):
    """A named list of panels. A built-in dashboard is an unsaved instance with a `built_in_key`."""

    name = models.CharField(max_length=NAME_LENGTH)
    # None if the dashboard was created by a local command, or its owner was removed.
    owner = models.ForeignKey(User, on_delete=models.SET_NULL, null=True, related_name="dashboards")
    shared = models.BooleanField(default=False)
    # Objects with `id`, `title`, `author`, `problems` and `chart`, which is a query string of the Charts page.
    stored_panels = models.JSONField(default=list)
    changed_at = models.DateTimeField(auto_now=True)

    built_in_key = ""

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["name"], condition=models.Q(shared=True), name="shared_dashboard_name"),
            models.UniqueConstraint(
                fields=["owner", "name"], condition=models.Q(shared=False), name="private_dashboard_name"
            ),
        ]

    def __str__(self) -> str:
        return self.name

    def get_absolute_url(self) -> str:
        return reverse("pages:dashboard", args=[self.key])

    @property
    def key(self) -> str:
        """The dashboard's identifier in URLs."""
        return self.built_in_key or str(self.pk)

    def get_panels(self) -> list[Panel]:
        """Return all panels, including the series that a viewer may not see."""
        return [
            Panel(
                parse_chart_url(parse_qs(one["chart"])),
                one["title"],
                one["id"],
                one["author"],
                ProblemFilter(**one["problems"]) if one.get("problems") else None,
            )
            for one in self.stored_panels
        ]

    def set_panels(self, panels: Iterable[Panel]) -> None:
        self.stored_panels = [
            {
                "id": one.id,
                "title": one.title,
                "author": one.author_id,
                "chart": one.chart.query({}),
                "problems": one.problems and asdict(one.problems),
            }
            for one in panels
        ]


@receiver(pre_delete, sender=User)
def _delete_private_dashboards(instance: User, **_: Any) -> None:
    instance.dashboards.filter(shared=False).delete()
