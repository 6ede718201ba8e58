"""The URL patterns of this package's pages."""

from dashboard.queues.views import access, messages, new_queue, queue

urlpatterns = [*queue.urlpatterns, *access.urlpatterns, *new_queue.urlpatterns, *messages.urlpatterns]
