"""The URL patterns of the dashboard pages."""

from django.urls import URLPattern, path

from dashboard.dashboards import views

_PANEL = "dashboards/<slug:key>/panels/<slug:panel_id>"
urlpatterns: list[URLPattern] = [
    path("dashboards", views.list_dashboards, name="dashboards"),
    path("dashboards/new", views.create_dashboard, name="dashboard_new"),
    path("dashboards/apply", views.apply_file, name="dashboard_apply"),
    path("dashboards/add-panel", views.add_panel, name="dashboard_add_panel"),
    path("dashboards/<slug:key>", views.show_dashboard, name="dashboard"),
    path("dashboards/<slug:key>/export", views.export_dashboard, name="dashboard_export"),
    path("dashboards/<slug:key>/rename", views.rename_dashboard, name="dashboard_rename"),
    path("dashboards/<slug:key>/duplicate", views.duplicate_dashboard, name="dashboard_duplicate"),
    path("dashboards/<slug:key>/share", views.share_dashboard, {"shared": True}, name="dashboard_share"),
    path("dashboards/<slug:key>/unshare", views.share_dashboard, {"shared": False}, name="dashboard_unshare"),
    path("dashboards/<slug:key>/delete", views.delete_dashboard, name="dashboard_delete"),
    path("dashboards/<slug:key>/add-problems", views.edit_problem_panel, name="dashboard_add_problems"),
    path(f"{_PANEL}/problems", views.edit_problem_panel, name="dashboard_edit_problems"),
    path(f"{_PANEL}/save", views.save_panel, name="dashboard_save_panel"),
    path(f"{_PANEL}/rename", views.rename_panel, name="dashboard_rename_panel"),
    path(f"{_PANEL}/move", views.move_panel, name="dashboard_move_panel"),
    path(f"{_PANEL}/remove", views.remove_panel, name="dashboard_remove_panel"),
]
