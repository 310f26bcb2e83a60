"""The fields of the Connect methods, by service. `cluster.engine.ironflow.schema` reads them."""
