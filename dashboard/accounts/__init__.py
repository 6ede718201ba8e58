"""Warren's members: sign-in, single sign-on, second factors, roles, API tokens, and the checks of every action."""
