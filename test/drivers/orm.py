"""Saves a row twice through SQLAlchemy's ORM, which omits unchanged columns: orm.py URL.

Each line of input is "holder", "presenter" or "neither", a tab, and a token. The answer is the
columns that the second UPDATE sets, and then "ok" or the SQLSTATE.
"""

import re
import sys

from sqlalchemy import BigInteger, Column, Integer, Text, create_engine, event, func, select
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, declarative_base


class Item(declarative_base()):
    __tablename__ = "item"
    id = Column(Integer, primary_key=True)
    state = Column(Text)
    fence_token = Column(BigInteger)


def save_twice(session, writer, token):
    if writer == "holder":
        token = session.scalar(select(func.zk_xact_lock_acquire("item")))
    elif writer == "presenter":
        session.execute(select(func.zk_fence_check("item", token)))
    item = session.get(Item, 1)
    for state in "running", f"done by {writer}":
        item.state = state
        item.fence_token = token
        session.flush()
    session.commit()


def main(url):
    engine = create_engine(url)
    statements = []
    event.listen(engine, "before_cursor_execute", lambda *arguments: statements.append(arguments[2]))
    for line in sys.stdin:
        writer, token = line.split()
        try:
            with Session(engine) as session:
                save_twice(session, writer, int(token))
            result = "ok"
        except DBAPIError as error:
            result = error.orig.pgcode
        print(*re.findall(r"(\w+)=", statements[-1]), result, flush=True)


main(*sys.argv[1:])
