"""Page and API building blocks that know nothing about members: components, forms, formats and middleware."""
