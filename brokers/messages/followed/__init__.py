"""Records which dead-letter queues Warren follows, and keeps following out of the way of users."""
