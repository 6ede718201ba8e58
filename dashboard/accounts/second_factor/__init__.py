"""Authenticator apps, passkeys and recovery codes for local accounts, built on `allauth.mfa`."""
