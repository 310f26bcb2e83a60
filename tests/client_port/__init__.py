"""HTTP and WebSocket connections on the client port, byte by byte and in a browser."""
