import asyncio
from unittest.mock import patch

import django
import pytest
from asgiref.sync import async_to_sync
from django import test
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import connections, transaction
from django.db.backends.sqlite3.base import DatabaseWrapper
from django.urls import path
from django.utils.decorators import method_decorator
from django.views import View
from django.views.decorators.csrf import csrf_exempt
from pushonce import AsyncSteps, OpenTransaction, Steps, once
from pushonce.testing import FakeProxy, rehearse

pytestmark = pytest.mark.extended

DATABASES = {alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for alias in ["default", "other"]}


def setup_module():
    # A worker may return to this module after the tests of another one.
    if settings.configured:
        return
    middleware = ["django.middleware.csrf.CsrfViewMiddleware"]
    settings.configure(DATABASES=DATABASES, MIDDLEWARE=middleware, ALLOWED_HOSTS=["*"], SECRET_KEY="test")
    django.setup()


@pytest.mark.parametrize("database", DATABASES)
@pytest.mark.parametrize("client", [lambda run: Steps(run).do, lambda run: async_to_sync(AsyncSteps(run).do)])
def test_a_step_inside_a_transaction_does_not_begin(database, client):
    fake = FakeProxy()
    do = client(fake.deliver())
    with transaction.atomic(database):
        with pytest.raises(OpenTransaction, match=database):
            do("save", str)
        do("allowed", str, allow_transaction=True)
        transaction.on_commit(lambda: do("committed", str), database)
    assert fake.ran == ["allowed", "committed"]


def test_a_manual_transaction_is_caught():
    transaction.set_autocommit(False)
    try:
        with pytest.raises(OpenTransaction):
            Steps(FakeProxy().deliver()).do("save", pytest.fail)
    finally:
        transaction.set_autocommit(True)


def test_a_batch_can_allow_a_transaction():
    with transaction.atomic():
        assert Steps(FakeProxy().deliver()).batch("mail", [1], lambda it, _: it, key=int, allow_transaction=True)[0].value


def test_the_threads_of_a_batch_close_their_connections(monkeypatch):
    closed = set()
    # SQLite ignores `close` for a database in memory.
    monkeypatch.setattr(DatabaseWrapper, "close", lambda connection: closed.add(connection))
    used = set()

    def query(*_):
        used.add(connections["default"])
        connections["default"].ensure_connection()

    Steps(FakeProxy().deliver()).batch("row", range(8), query, key=int, concurrency=4)
    assert used and used <= closed


def test_a_class_based_view_needs_no_csrf_token_unless_it_has_other_methods():
    class Orders(View):
        @once
        def post(self, request, step):
            step.do("save", str)

    class AsyncOrders(View):
        @once
        async def post(self, step):
            await step.do("save", str)

    class Decorated(View):
        @method_decorator(csrf_exempt)
        @once
        async def post(self, request, step):
            await step.do("save", str)

    assert Decorated.view_is_async

    class Mixed(Orders):
        def delete(self, request):
            pytest.fail("it has run without a token")

    with pytest.warns(UserWarning, match="its own view"):
        urls = tuple(path(view.__name__, view.as_view()) for view in (Orders, AsyncOrders, Mixed))
    client = test.Client(enforce_csrf_checks=True)
    with test.override_settings(ROOT_URLCONF=urls):
        statuses = [client.post(f"/{name}", headers=FakeProxy().deliver()).status_code for name in ("Orders", "AsyncOrders")]
        assert [*statuses, client.delete("/Mixed").status_code] == [204, 204, 403]


@pytest.mark.parametrize("build", [get_wsgi_application, get_asgi_application, test.Client, test.AsyncClient])
@pytest.mark.parametrize("view", ["sync", "async"])
@pytest.mark.parametrize("is_async_test", [False, True])
def test_an_app_or_a_client_is_rehearsed_without_logs(build, view, is_async_test, caplog):
    mails = []

    @once
    def order(request, data, step):
        connections["default"].cursor().close()
        step.do("mail", lambda _: mails.append((data, request.body, request.content_type, request.headers["x-shop"])))

    @once
    async def order_async(request, data, step):
        await step.do("mail", lambda _: mails.append((data, request.body, request.content_type, request.headers["x-shop"])))

    def check():
        options = {"effects": mails, "reset": mails.clear, "headers": {"X-Shop": "acme"}}
        result = rehearse(build(), f"/{view}", 7, tolerate="acme", **options)
        assert result.effects == [(7, b"7", "application/json", "acme")]
        with pytest.raises(AssertionError, match="after a crash during `mail`"):
            rehearse(build(), f"/{view}", 7, **options)

    async def check_async():
        check()

    with test.override_settings(ROOT_URLCONF=(path("sync", order), path("async", order_async))):
        asyncio.run(check_async()) if is_async_test else check()
    assert caplog.messages == []


class TestInsideTestCase(test.TestCase):
    def test_a_rehearsal_keeps_the_connection(self):
        def query(sql):
            with connections["default"].cursor() as cursor:
                return cursor.execute(sql).fetchall()

        query("create table orders (id primary key)")
        view = once(lambda step: step.do("save", lambda _: query("insert or ignore into orders values (7)")) or None)
        options = {"effects": lambda: query("select id from orders"), "reset": lambda: query("delete from orders")}
        with test.override_settings(ROOT_URLCONF=(path("", view),)), patch.object(DatabaseWrapper, "close") as close:
            assert rehearse(get_wsgi_application(), "/", **options).effects == [(7,)]
        close.assert_not_called()

    def test_only_the_apps_own_transaction_counts(self):
        step = Steps(FakeProxy().deliver())
        assert step.do("outside", transaction.atomic(lambda _: 1)) == 1
        with transaction.atomic(), pytest.raises(OpenTransaction):
            step.do("inside", pytest.fail)
