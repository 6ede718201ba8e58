"""The upgrade readiness report, for its page, the API and CSV."""
