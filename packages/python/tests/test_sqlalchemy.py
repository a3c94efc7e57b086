import asyncio
import gc
import threading

import pytest
from pushonce import AsyncSteps, OpenTransaction, StepFailed, Steps
from pushonce.testing import FakeProxy
from sqlalchemy import create_engine, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker
from waiting import DEADLINE

pytestmark = pytest.mark.extended


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    state: Mapped[str] = mapped_column(default="new")


WRITES = {
    "add": lambda session, order: session.add(Order()),
    "flush": lambda session, order: (session.add(Order()), session.flush()),
    "change": lambda session, order: setattr(order, "state", "paid"),
    "delete": lambda session, order: session.delete(order),
    "text": lambda session, order: session.execute(text("/* pay */ UPDATE orders SET state = 'paid'")),
}


@pytest.fixture
def file(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    Base.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add(Order(id=1))
    return f"{tmp_path}/shop.db"


@pytest.fixture(params=["sync", "async"])
def run(request, file):
    """Runs one step in a session that has loaded an order before."""

    def run_sync(fake, work, **options):
        step = Steps(fake.deliver())
        with Session(create_engine(f"sqlite:///{file}")) as session:
            order = session.get(Order, 1)
            step.do("save", lambda _: bool(work(session, order)), **options)

    async def run_async(fake, work, **options):
        step, engine = AsyncSteps(fake.deliver()), create_async_engine(f"sqlite+aiosqlite:///{file}")
        try:
            async with AsyncSession(engine) as session:
                order = await session.get(Order, 1)
                await step.do("save", lambda _: session.run_sync(lambda sync: bool(work(sync, order))), **options)
        finally:
            await engine.dispose()

    return run_sync if request.param == "sync" else lambda *given, **options: asyncio.run(run_async(*given, **options))


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_an_uncommitted_write_fails_its_step(run, write):
    with pytest.raises(OpenTransaction):
        run(FakeProxy(strict=False), write)
    strict = FakeProxy()
    with pytest.raises(OpenTransaction):
        run(strict, write)
    assert strict.values == {}
    with pytest.raises(StepFailed, match="reset KEY --step save"):
        run(strict, lambda *_: pytest.fail("its work is repeated"))
    run(FakeProxy(strict=True), write, allow_transaction=True)


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_commit_and_a_select_are_fine(run, write):
    def work(session, order):
        write(session, order)
        session.commit()
        session.scalars(select(Order)).all()

    run(FakeProxy(strict=True), work)


@pytest.mark.parametrize("write", [WRITES["add"], WRITES["flush"], WRITES["text"]])
def test_a_close_without_a_commit_fails_but_a_rollback_is_deliberate(run, write):
    with pytest.raises(OpenTransaction):
        run(FakeProxy(strict=True), lambda session, order: (write(session, order), session.close()))
    run(FakeProxy(strict=True), lambda session, order: (write(session, order), session.rollback()))


def test_a_query_may_flush_what_was_added_before_the_step(file):
    step = Steps(FakeProxy(strict=True).deliver())
    with Session(create_engine(f"sqlite:///{file}")) as session:
        session.add(Order())
        assert step.do("count", lambda _: len(session.scalars(select(Order)).all())) == 2


def test_autocommit_is_fine(file):
    with create_engine(f"sqlite:///{file}", isolation_level="AUTOCOMMIT").connect() as connection:
        Steps(FakeProxy(strict=True).deliver()).do("save", lambda _: connection.execute(text("DELETE FROM orders")).rowcount)


@pytest.mark.parametrize("is_new", [False, True])
def test_a_change_of_an_object_that_was_changed_before_the_step_is_noticed(file, is_new):
    step = Steps(FakeProxy(strict=True).deliver())
    with Session(create_engine(f"sqlite:///{file}")) as session:
        order = Order() if is_new else session.get(Order, 1)
        session.add(order)
        order.state = "processing"
        assert step.do("read", lambda _: order.state) == "processing"
        with pytest.raises(OpenTransaction):
            step.do("save", lambda _: setattr(order, "state", "paid"))


@pytest.mark.parametrize("mode", ["create_savepoint", "conditional_savepoint"])
def test_a_commit_counts_inside_the_rollback_of_a_fixture(file, mode):
    with create_engine(f"sqlite:///{file}").connect() as connection, connection.begin() as outer:
        session = Session(bind=connection, join_transaction_mode=mode)
        step = Steps(FakeProxy(strict=True).deliver())
        step.do("save", lambda _: (session.add(Order()), session.commit()))
        with pytest.raises(OpenTransaction):
            step.do("flush", lambda _: (session.add(Order()), session.flush()))
        outer.rollback()


def test_the_threads_of_a_fan_out_return_their_connections(file):
    engine, together = create_engine(f"sqlite:///{file}"), threading.Barrier(4)
    session = scoped_session(sessionmaker(engine))

    def read(*_):
        together.wait(DEADLINE)
        return session.get(Order, 1).state

    gc.disable()
    try:
        Steps(FakeProxy().deliver()).batch("read", range(8), read, key=int, concurrency=4)
    finally:
        gc.enable()
    assert engine.pool.checkedout() == 0


def test_a_row_keeps_only_its_primary_key(file, message):
    with Session(create_engine(f"sqlite:///{file}")) as session:
        for work in lambda _: (session.add(row := Order()), session.commit(), row)[2], pytest.fail:
            order = Steps(message.deliver()).do("save", work)
            assert order.id == 2
            for use in lambda it: it.state, lambda it: setattr(it, "state", "paid"):
                with pytest.raises(StepFailed, match="an ORM's class"):
                    use(order)
