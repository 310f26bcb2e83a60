from tests.integration.functions.conftest import app, client, node

__all__ = ["app", "client", "node"]
