"""Checks of a whole cluster: the flow probe, load tests and upgrade readiness."""
