"""The URL patterns of this package's pages."""

from dashboard.alerts.views import channels, rule_import, rule_list, rules

urlpatterns = [*rule_import.urlpatterns, *rule_list.urlpatterns, *rules.urlpatterns, *channels.urlpatterns]
