"""Run work under a lock with SQLAlchemy, and repeat it after a loss. See doc/applications.md.

With the ORM, use Session(bind=connection) inside the work, and flush it before you return.
"""

from collections.abc import Callable
from typing import Any

from sqlalchemy import text
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.exc import DBAPIError


def run_job(engine: Engine, work: Callable[[Connection], Any], attempts: int = 3) -> Any:
    for attempt in range(1, attempts + 1):
        try:
            with engine.begin() as connection:
                connection.execute(text("SELECT zk_xact_lock_acquire(:name)"), {"name": "billing/nightly"})
                return work(connection)
        except DBAPIError as error:
            diag = getattr(error.orig, "diag", None)  # psycopg2 and psycopg 3
            lost = getattr(diag, "sqlstate", None) == "ZK001" or error.connection_invalidated
            if not lost or attempt == attempts:
                raise
