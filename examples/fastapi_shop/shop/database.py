"""`python -m shop.database` creates the tables. PGHOST, PGUSER and so on name the server."""

import os

import psycopg
from psycopg_pool import AsyncConnectionPool

DATABASE = f"dbname={os.environ.get('PGDATABASE', 'shop')}"
TABLES = """
create table if not exists orders (id bigserial primary key, item text not null);
create table if not exists progress (
    order_id bigint references orders, what text, primary key (order_id, what)
);
"""


def new_pool() -> AsyncConnectionPool:
    """`async with` opens it. The check replaces connections after a restart of the database."""
    check = AsyncConnectionPool.check_connection
    return AsyncConnectionPool(DATABASE, min_size=1, max_size=2, check=check, open=False)


if __name__ == "__main__":
    with psycopg.connect(DATABASE) as connection:
        connection.execute(TABLES)
