"""The base, which knows nothing about members: configuration, middleware, components, forms and formats."""
