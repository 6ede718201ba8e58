"""The timeline: changes detected on brokers, Warren's own actions, and deploy notes."""
