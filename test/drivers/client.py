"""Runs the commands of ZkDriver.pm on a pool of doc/examples: client.py DRIVER URL."""

import asyncio
import importlib
import sys


class Psycopg:
    def __init__(self, recipe, url):
        self.pool = recipe.create_pool(url, 1)

    def borrow(self):
        self.connection = self.pool.getconn()
        self.connection.autocommit = True

    def release(self):
        self.pool.putconn(self.connection)

    def begin(self):
        self.connection.autocommit = False

    def commit(self):
        self.connection.commit()
        self.connection.autocommit = True

    def rollback(self):
        self.connection.rollback()
        self.connection.autocommit = True

    def query(self, sql, *values):
        return self.connection.execute(sql.replace("?", "%s"), values).fetchone()[0]


class SQLAlchemy:
    def __init__(self, recipe, url):
        self.engine = recipe.create_pool(url.replace("postgresql:", "postgresql+psycopg2:"), 1)

    def borrow(self):
        self.connection = self.engine.connect()
        self.transaction = None

    def release(self):
        self.connection.close()

    def begin(self):
        self.transaction = self.connection.begin()

    def commit(self):
        self.transaction.commit()
        self.transaction = None

    def rollback(self):
        self.transaction.rollback()
        self.transaction = None

    def query(self, sql, *values):
        sql = sql.replace("?", "%s")
        if self.transaction:
            return self.connection.exec_driver_sql(sql, values).scalar()
        with self.connection.begin():
            return self.connection.exec_driver_sql(sql, values).scalar()

    def callproc(self, function, *values):
        """Uses psycopg2's own method, which psycopg 3 does not have."""
        with self.connection.begin(), self.connection.connection.cursor() as cursor:
            cursor.callproc(function, values)
            return cursor.fetchone()[0]


class Asyncpg:
    def __init__(self, recipe, url):
        self.run = asyncio.new_event_loop().run_until_complete
        self.pool = self.run(recipe.create_pool(url, 1))

    def borrow(self):
        self.connection = self.run(self.pool.acquire())

    def release(self):
        self.run(self.pool.release(self.connection))

    def begin(self):
        self.transaction = self.connection.transaction()
        self.run(self.transaction.start())

    def commit(self):
        self.run(self.transaction.commit())

    def rollback(self):
        self.run(self.transaction.rollback())

    def query(self, sql, *values):
        return self.run(self.connection.fetchval(sql.replace("?", "$1"), *values))


def main(driver, url):
    recipe = importlib.import_module(f"pool_{driver}")
    client = {"psycopg": Psycopg, "sqlalchemy": SQLAlchemy, "asyncpg": Asyncpg}[driver](recipe, url)
    for line in sys.stdin:
        command, *arguments = line.rstrip("\n").split("\t")
        try:
            value = getattr(client, command)(*arguments)
            print("ok" if value is None else str(value).lower(), flush=True)
        except Exception as error:
            cause = getattr(error, "orig", error)
            state = getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
            print("error", state or "none", repr(str(cause)), flush=True)


main(*sys.argv[1:])
