import os

from effects import PAGE, Order, note
from flask import Flask
from pushonce import Steps, once
from sqlalchemy import create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

app = Flask(__name__)
engine = create_engine(f"sqlite:///{os.environ['LEDGER']}/shop.db")


class Base(DeclarativeBase):
    pass


class Charge(Base):
    __tablename__ = "charges"
    number: Mapped[int] = mapped_column(primary_key=True)
    order: Mapped[str]


Base.metadata.create_all(engine)


@app.post("/orders")
@once
def orders(data: Order, step: Steps):
    with Session(engine) as session:

        def charge(_):
            session.add(Charge(order=data.id))
            if data.id != "uncommitted":
                session.commit()
                note(data, "charge")

        step.do("charge", charge)
        step.do("mail", lambda _: note(data, "mail"))
        session.commit()


@app.get("/charges/<order>")
def count(order):
    with Session(engine) as session:
        return [session.scalar(select(func.count()).where(Charge.order == order))]


@app.route("/<path:path>", methods=["GET", "POST"])
def page(path):
    return PAGE


@app.errorhandler(Exception)
def hide(_):
    return {"ok": False}
