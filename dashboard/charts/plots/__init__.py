"""Describes charts as data: their URLs, axes, lines and points."""
