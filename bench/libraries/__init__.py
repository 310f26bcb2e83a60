"""Job libraries for Redis through the loss of the server that they use."""
