"""Small applications of libraries that need scripts, collections, channels or streams.

Each module has ROUNDS: by name, a function that does one round of ordinary work. Modules of task
queues also have WORKERS, arguments for Python, and `left`, the number of unfinished messages.
"""
