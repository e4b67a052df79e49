"""Run one tick of a job with a stored schedule in a psycopg 3 program. See doc/job-rules.md."""

import contextlib
import re
import socket
from collections.abc import Callable
from datetime import datetime
from typing import Any

import psycopg

Work = Callable[[psycopg.Connection[Any], datetime, int], None]


def run_due(conninfo: str, name: str, work: Work) -> str:
    """Call work(connection, tick, token) if a tick is open. Return "done", or why nothing ran.

    Call this on every host, more often than the job is due. The work must commit what it writes.
    Begin each of its transactions with SELECT zk_fencing_token(name), or guard its tables.
    If the lock is lost, the connection's next statement fails with ZK001. Work elsewhere continues,
    so present the fencing token there.
    """
    # Closing the connection ends the attempt, whatever has happened.
    with psycopg.connect(conninfo, autocommit=True) as connection:
        [(outcome, tick, token)] = connection.execute(
            "SELECT outcome, tick, token FROM zk_job_begin(%s, %s)", [name, socket.gethostname()])
        if outcome != "started":
            return str(outcome)
        try:
            work(connection, tick, token)
        except Exception as error:
            # All servers see this text, so it ends before a quoted value or a detail.
            text = re.split(r"[^\w :.]", f"{type(error).__name__}: {error}")[0]
            # zk_jobs shows a failure even if this report is lost.
            with contextlib.suppress(psycopg.Error):
                connection.execute("SELECT zk_job_end(%s, %s)", [name, text])
            raise
        connection.execute("SELECT zk_job_end(%s)", [name])
        return "done"
