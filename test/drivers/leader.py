"""Runs the leader of doc/applications.md for 883_leader.pl: leader.py LOCK_URL WORK_URL ADDRESS.

It prints its token when it has become the leader. It then publishes its address 50 times a second,
and prints the SQLSTATE if that fails.
"""

import sys
import time

import psycopg
from election import become_leader, publish


def main(lock_url, work_url, address):
    token = become_leader(lock_url, address)
    print(token, flush=True)
    with psycopg.connect(work_url, autocommit=True) as connection:
        while True:
            try:
                publish(connection, token, address)
            except psycopg.Error as error:
                print(error.sqlstate, flush=True)
                return
            time.sleep(0.02)


main(*sys.argv[1:])
