"""The fields of the Connect methods, by service. `flo.engine.ironflow.schema` reads them."""
