from tests.integration.functions.conftest import app, client, edition, node

__all__ = ["app", "client", "edition", "node"]
