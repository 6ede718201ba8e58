"""Single sign-on: OpenID Connect, trusted proxy headers, and the mapping of groups to roles and teams."""
