"""Proxies each broker's management API at /rabbitmq/BROKER/api/, adding permission checks and auditing.

Tools such as rabbitmqadmin, Terraform and metrics exporters work unchanged if they are given this URL and a Warren API
token.
"""
