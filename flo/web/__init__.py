"""Flo over HTTP, as an ASGI application."""
