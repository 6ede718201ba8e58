"""Typed broker responses: Prometheus metric families, management API data and request costs."""
