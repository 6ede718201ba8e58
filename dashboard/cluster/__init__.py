"""Cluster: nodes, definitions, upgrade readiness, the flow probe and load tests. Also the broker settings."""
