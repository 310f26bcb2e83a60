"""Flo over HTTP, as an ASGI application. docs/reference/http.md has the routes."""

from flo.web._app import create_app

__all__ = ["create_app"]
