"""Topology: the routing graph, exchanges, retries, shovels and federation."""
