"""Assembles the REST API and its OpenAPI document from the routers of the features."""
