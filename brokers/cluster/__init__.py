"""Checks of a whole cluster: restart safety, the flow probe, load tests and upgrade readiness."""
