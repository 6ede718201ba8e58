"""Queries for the Charts page and for the charts on broker and queue pages."""
