"""Dashboards: named, ordered grids of the charts that the Charts page builds."""
