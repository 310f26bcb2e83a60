"""The JSON form of Python values, for functions, keys, queues and streams."""
