"""`flo import redis`: copies the keys of a Redis server, and compares them afterwards.

`command` checks both sides, warns of the `gaps` between them, and prints the result. `copying`
decides about each key, with the commands that `key_types` and `stream_groups` have for its type,
and notes the outcome in the `ledger`. `servers` sends pipelines, again after a failure, so every
write must be idempotent.

Nothing is stored between two attempts: a key appears in the cluster whole or not at all, so a
repeated import recognizes its earlier work by comparing.
"""
