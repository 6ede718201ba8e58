"""Finds dashboards, and decides which dashboards and series a user may see and change."""

from dataclasses import replace
from functools import cached_property
from typing import Final

from django.db.models import Q, QuerySet
from django.db.models.functions import Lower
from django.http import Http404

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.registry.selection import EVERYTHING
from brokers.teams.models import Team
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Rights, Role
from dashboard.charts.plots.chart_url import ChartUrl, TopRanking
from dashboard.charts.queries.visible_url import restrict_chart_url
from dashboard.core.cells import hash_static_content
from dashboard.core.ids import parse_id
from dashboard.dashboards.built_in import CLUSTER_KEY, TEAM_PREFIX, build_cluster_dashboard, build_team_dashboard
from dashboard.dashboards.models import Dashboard, Panel, ProblemFilter
from dashboard.teams.queries.directory import VisibleTeams

NOT_FOUND: Final = "This dashboard doesn’t exist, or you don’t have access to it."


class DashboardPermissionError(RefusedError, ActionRefusedError):
    """The user may not make this change. The response is 403, and the audit log records a refusal."""


class Viewer:
    """A user's access to dashboards, for the duration of one request."""

    def __init__(self, rights: Rights, now_ms: int | None = None) -> None:
        self.rights, self.now_ms = rights, now_ms or clock.now_ms()

    @cached_property
    def broker_names(self) -> dict[int, str]:
        """The names of the brokers that the user can see, by ID."""
        return {pk: name for pk, name in self._all_broker_names.items() if self.rights.can_see_broker(pk)}

    @cached_property
    def team_names(self) -> dict[int, str]:
        """The names of the teams that the user can see, by ID."""
        return {team.pk: team.name for team in VisibleTeams(self.rights).teams}

    @cached_property
    def _all_team_ids(self) -> set[int]:
        return set(Team.objects.values_list("pk", flat=True))

    @cached_property
    def _all_broker_names(self) -> dict[int, str]:
        return dict(Broker.objects.order_by("name").values_list("pk", "name"))

    @property
    def may_share(self) -> bool:
        return any(scope.role >= Role.OPERATOR for scope in self.rights.scopes)

    def owns(self, dashboard: Dashboard) -> bool:
        return dashboard.owner_id is not None and dashboard.owner_id == self.rights.user_id

    def has_personal_view(self, dashboard: Dashboard) -> bool:
        """Return whether the page can depend on the user's ownership, teams or own patterns, besides their roles."""
        return self.owns(dashboard) or not self.rights.has_role(Role.VIEWER)

    def may_edit(self, dashboard: Dashboard) -> bool:
        if not dashboard.shared:
            return self.owns(dashboard)
        is_editor = self.rights.has_role(Role.OPERATOR) or (self.owns(dashboard) and self.may_share)
        return is_editor and not dashboard.built_in_key

    def may_see(self, dashboard: Dashboard) -> bool:
        """Return whether the user may open a dashboard. One with nothing to show to them stays hidden."""
        if self.owns(dashboard):
            return True
        if not (dashboard.shared and self.rights.has_any_grant):
            return False
        return self.rights.has_role(Role.VIEWER) or bool(dashboard.built_in_key or self.list_panels(dashboard))

    def require_edit(self, dashboard: Dashboard) -> None:
        if dashboard.built_in_key:
            raise DashboardPermissionError(
                "A built-in dashboard can’t be changed. Duplicate it, and edit the duplicate."
            )
        if not self.may_edit(dashboard):
            raise DashboardPermissionError(
                f"To change the shared dashboard “{dashboard.name}”, you must be an operator who owns it, or an "
                "operator on all brokers. You can duplicate it instead."
            )

    def require_share(self) -> None:
        if not self.may_share:
            raise DashboardPermissionError(
                "Sharing a dashboard requires the operator role. Ask an administrator for access."
            )

    def restrict(self, panel: Panel) -> ChartUrl:
        """Return a panel's chart without the series that the user may not see, or whose broker or team was removed."""
        chart = self._drop_removed(panel.chart)
        chart = replace(chart, tops=tuple(top for top in chart.tops if not top.team or top.team in self.team_names))
        visible = restrict_chart_url(self.rights, chart, self.now_ms)
        if panel.author_id is None or panel.author_id != self.rights.user_id:
            return visible
        # A pattern is no secret to its author, even while it matches nothing that they can see.
        return replace(visible, tops=tuple(filter(self._can_see_scope, chart.tops)))

    def _can_see_scope(self, top: TopRanking) -> bool:
        unfiltered = ChartUrl(tops=(replace(top, selection=EVERYTHING, team=None),))
        return bool(restrict_chart_url(self.rights, unfiltered, self.now_ms).tops)

    def find_hidden(self, panel: Panel) -> ChartUrl:
        """Return the series of a panel that only other users can see."""
        existing, visible = self._drop_removed(panel.chart), self.restrict(panel)
        return ChartUrl(
            tuple(source for source in existing.sources if source not in visible.sources),
            tuple(top for top in existing.tops if top not in visible.tops),
        )

    def has_hidden_series(self, *panels: Panel) -> bool:
        return any(self.find_hidden(panel).params or self._has_hidden_team(panel) for panel in panels)

    def _has_hidden_team(self, panel: Panel) -> bool:
        return bool(panel.problems and panel.problems.team in self._all_team_ids - self.team_names.keys())

    def _restrict_problems(self, panel: Panel) -> ProblemFilter | None:
        team = panel.problems.team if panel.problems else None
        return panel.problems if team is None or team in self.team_names else None

    def list_panels(self, dashboard: Dashboard) -> list[Panel]:
        """Return the panels with only their visible series.

        A panel without any is left out, because its title may describe what is hidden. If its brokers or teams were
        removed, it remains for the users who could see them all.
        """
        panels = [
            replace(panel, chart=self.restrict(panel), problems=self._restrict_problems(panel))
            for panel in dashboard.get_panels()
        ]
        return [panel for panel in panels if not panel.is_empty or self.rights.has_role(Role.VIEWER)]

    def get_panel_or_404(self, dashboard: Dashboard, panel_id: str) -> Panel:
        panel = next((one for one in self.list_panels(dashboard) if one.id == panel_id), None)
        if panel is None:
            raise Http404("This panel was removed, or you don’t have access to it.")
        return panel

    def list_saved(self) -> list[Dashboard]:
        rows = self._select_candidates().select_related("owner").order_by(Lower("name"), "pk")
        return [dashboard for dashboard in rows if self.may_see(dashboard)]

    def list_built_in(self) -> list[Dashboard]:
        if not self.rights.has_any_grant:
            return []
        return [build_cluster_dashboard(), *(build_team_dashboard(pk, name) for pk, name in self.team_names.items())]

    def find(self, key: str) -> Dashboard | None:
        dashboard = self._load(key)
        return dashboard if dashboard and self.may_see(dashboard) else None

    def get_or_404(self, key: str) -> Dashboard:
        dashboard = self.find(key)
        if dashboard is None:
            raise Http404(NOT_FOUND)
        return dashboard

    def get_editable_or_404(self, key: str) -> Dashboard:
        dashboard = self.get_or_404(key)
        self.require_edit(dashboard)
        return dashboard

    def _load(self, key: str) -> Dashboard | None:
        if key == CLUSTER_KEY:
            return build_cluster_dashboard()
        if key.startswith(TEAM_PREFIX):
            team_id = parse_id(key.removeprefix(TEAM_PREFIX))
            return build_team_dashboard(team_id, self.team_names[team_id]) if team_id in self.team_names else None
        return self._select_candidates().filter(pk=parse_id(key)).first()

    def _select_candidates(self) -> QuerySet[Dashboard]:
        return Dashboard.objects.filter(Q(shared=True) | Q(owner_id=self.rights.user_id))

    def _drop_removed(self, chart: ChartUrl) -> ChartUrl:
        brokers = {None, *self._all_broker_names}
        return replace(
            chart,
            sources=tuple(source for source in chart.sources if source.broker_id in brokers),
            tops=tuple(
                top
                for top in chart.tops
                if top.broker_id in brokers and (not top.team or top.team in self._all_team_ids)
            ),
        )


def compute_revision(panel: Panel) -> str:
    """Return a value that changes whenever the panel's chart does."""
    return hash_static_content(panel.chart.params)
