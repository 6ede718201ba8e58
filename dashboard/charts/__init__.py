"""The chart component, the Charts page, dashboards and the time series API."""
