"""HTTP requests to a broker: deadlines, TLS, OAuth 2 and readable errors."""
