"""Dead-letter queues, routes and headers."""
