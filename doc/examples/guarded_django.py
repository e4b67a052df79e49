"""Run work under a lock with Django, and repeat it after a loss. See doc/applications.md.

Call this outside any atomic block, including ATOMIC_REQUESTS, so that it can roll back the whole
transaction.
"""

from collections.abc import Callable
from typing import Any

from django.db import Error, InterfaceError, OperationalError, connection, transaction


def run_job(work: Callable[[], Any], attempts: int = 3) -> Any:
    for attempt in range(1, attempts + 1):
        try:
            with transaction.atomic(durable=True):
                with connection.cursor() as cursor:
                    cursor.execute("SELECT zk_xact_lock_acquire(%s)", ["billing/nightly"])
                return work()
        except Error as error:
            state = getattr(getattr(error.__cause__, "diag", None), "sqlstate", None)
            broken = state is None and isinstance(error, (InterfaceError, OperationalError))
            if not (state == "ZK001" or broken) or attempt == attempts:
                raise
            connection.close()  # the next attempt reconnects
