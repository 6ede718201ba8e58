"""The URL patterns of this package's pages."""

from dashboard.timeline.views import notes, timeline

urlpatterns = [*timeline.urlpatterns, *notes.urlpatterns]
