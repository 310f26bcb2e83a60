"""Flo's replies to Redis commands, compared with those of a real Redis 7.0.

`grammar` makes random commands and `scenarios` sequences of them, from a seed. `comparison` sends
a sequence to both servers and shrinks one that differs. `differences` lists what may differ.

    pytest tests/resp              fixed and fresh seeds
    pytest tests/resp --long       some hundred thousand commands
    pytest tests/resp --seed 4711  one seed again
"""
