"""Runs doc/examples/job_psycopg.py for 313_job_client_examples.pl: scheduled_job.py URL."""

import sys

import psycopg
from job_psycopg import run_due


def work(connection, tick, token):
    print(f"working {tick.timestamp():.0f} {token}", flush=True)
    statement = sys.stdin.readline().strip()
    if statement:
        connection.execute(statement)


while name := sys.stdin.readline().strip():
    try:
        print(run_due(sys.argv[1], name, work), flush=True)
    except psycopg.Error as error:
        print("error", error.sqlstate, flush=True)
