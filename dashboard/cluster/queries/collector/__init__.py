"""Queries for the collector page, which shows how brokers are polled."""
