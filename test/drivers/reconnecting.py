"""Frameworks that keep a connection for 884_frameworks.pl: reconnecting.py KIND URL OPTIONS.

Each line of input is one transaction, with tabs between its statements. The statement "pause" prints
that word and waits for a line. The answer is "ok", or "error" and the SQLSTATE or "none". KIND is
django, or one of the pools psycopg and sqlalchemy. The pools have one connection and release no locks.
"""

import contextlib
import sys
from urllib.parse import urlparse


def with_django(url, options):
    from django.conf import settings
    from django.db import connection, transaction

    parts = urlparse(url)
    settings.configure(DATABASES={"default": {
        "ENGINE": "django.db.backends.postgresql", "NAME": parts.path[1:], "USER": parts.username,
        "HOST": parts.hostname, "PORT": parts.port, "OPTIONS": {"options": options}}})

    @contextlib.contextmanager
    def begin():
        with transaction.atomic():
            yield lambda sql: connection.cursor().execute(sql)
    return begin


def with_psycopg(url, options):
    from psycopg_pool import ConnectionPool

    pool = ConnectionPool(url, min_size=1, kwargs={"options": options}, open=True)

    @contextlib.contextmanager
    def begin():
        with pool.connection() as connection:
            yield connection.execute
    return begin


def with_sqlalchemy(url, options):
    from sqlalchemy import create_engine

    engine = create_engine(url.replace("postgresql:", "postgresql+psycopg2:"), pool_size=1, connect_args={"options": options})

    @contextlib.contextmanager
    def begin():
        with engine.begin() as connection:
            yield connection.exec_driver_sql
    return begin


def main(kind, url, options):
    begin = {"django": with_django, "psycopg": with_psycopg, "sqlalchemy": with_sqlalchemy}[kind](url, options)
    for line in sys.stdin:
        try:
            with begin() as execute:
                for statement in line.rstrip("\n").split("\t"):
                    if statement == "pause":
                        print(statement, flush=True)
                        input()
                    else:
                        execute(statement)
            print("ok", flush=True)
        except Exception as error:
            diag = getattr(error.__cause__ or error, "diag", None)
            print("error", getattr(diag, "sqlstate", None) or "none", flush=True)


main(*sys.argv[1:])
