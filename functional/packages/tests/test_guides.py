"""The programs of each task guide, as they are printed: both behind `pushonce run`, and Python's in a rehearsal."""

import json
import re
import sqlite3
import sys
from contextlib import closing, contextmanager
from datetime import datetime, timedelta, timezone
from types import ModuleType
from unittest.mock import ANY

import pytest
from pushonce import testing
from service import CLIENT, PROJECT, WHEEL
from test_manual import find_sample, run, serving
from waiting import wait_until

pytestmark = pytest.mark.extended

PAGES = ["order", "newest", "signals", "approval", "reminders", "slow-job", "vendor-job", "nightly-job", "import"]


class Guide:
    def __init__(self, folder, log):
        self.folder, self.log = folder, log
        self.url = re.search(r"send requests to (http://[\d.:]+)", log.read_text())[1]

    def cli(self, *arguments):
        status, output = run(self.folder, WHEEL, *arguments)
        assert status == 0, output
        return output

    def push(self, path, **data):
        return self.cli("push", path, json.dumps(data)).split()[1]

    def printed(self):
        return ", ".join(line for line in self.log.read_text().splitlines() if re.match("[a-z]", line))

    def skip_wait(self):
        """Ends the only wait there is."""
        wait_until(lambda: len(self.cli("list", "--status", "waiting", "--json").splitlines()) == 1)
        self.cli("replay", json.loads(self.cli("list", "--status", "waiting", "--json"))["display"], "--now")

    def query(self, statement):
        with closing(sqlite3.connect(self.folder / "shop.db")) as db:
            return [value for (value,) in db.execute(statement)]


@pytest.fixture(params=["python", "ts"])
def start(request, monkeypatch):
    for secret in "STRIPE_SECRET", "STRIPE_API_KEY", "GITHUB_SECRET":
        monkeypatch.setenv(secret, "whsec_test")
    monkeypatch.setenv("VENDOR_SECRET", "whsec_dGVzdA==")
    # Below the project, so that Node.js finds its packages.
    folder = PROJECT / re.sub(r"\W", "_", request.node.name)
    folder.mkdir()

    @contextmanager
    def start(page, server="gunicorn --threads 8"):
        file, command = ("app.mts", "node app.mts") if request.param == "ts" else ("app.py", f"python -m {server} app:app")
        (folder / file).write_text(find_sample(page, request.param))
        (folder / "routes.toml").write_text(find_sample(page, "toml"))
        with serving(folder, WHEEL, "run", "--pass-through", "--", *command.split()) as log:
            guide = Guide(folder, log)
            yield guide
            assert guide.cli("failures", "--json") == ""

    return start


@pytest.fixture
def rehearse(tmp_path_factory, monkeypatch):
    """The effects are the printed lines and the rows. A function with an `idempotency_key` prints once for each key."""

    def rehearse(page, path, data=None, tolerate=(), **options):
        """`path` may be the two events of `rehearse_together`."""
        printed, keyless = {}, set()

        def record(*words):
            if (key := sys._getframe(1).f_locals.get("idempotency_key")) is None:
                keyless.add(words[0])
            printed.setdefault(key or object(), " ".join(map(str, words)))

        def on_each_table(statement):
            with closing(sqlite3.connect("shop.db")) as db, db:
                tables = db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall()
                return [row for (table,) in tables for row in db.execute(f"{statement} FROM {table}")]

        def effects():
            return [*printed.values(), *on_each_table("SELECT *")]

        def reset():
            printed.clear()
            on_each_table("DELETE")

        monkeypatch.chdir(folder := tmp_path_factory.mktemp("rehearsal"))
        (folder / "routes.toml").write_text(find_sample(page, "toml"))
        monkeypatch.setitem(sys.modules, "app", program := ModuleType("app"))
        program.print = record
        exec(find_sample(page, "python"), vars(program))
        options |= {"effects": effects, "reset": reset, "tolerate": tolerate, "routes": "routes.toml"}
        if isinstance(path, dict):
            return testing.rehearse_together(program.app, path, **options)
        rehearsed = testing.rehearse(program.app, path, data, **options)
        assert keyless == set(tolerate)
        return rehearsed

    return rehearse


@pytest.mark.long
def test_the_guides_pass_strict_tsc():
    (folder := PROJECT / "guides").mkdir()
    for page in PAGES:
        (folder / f"{page}.mts").write_text(find_sample(f"{page}.md", "ts"))
    options = ["--strict", "--noEmit", "--skipLibCheck", "--module", "node16", "--types", "node"]
    assert run(folder, "tsc", *options, *(f"{page}.mts" for page in PAGES)) == (0, "")


@pytest.mark.long
@pytest.mark.parametrize("page", PAGES)
def test_a_guide_passes_strict_mypy(tmp_path, tmp_path_factory, page):
    # Each worker has its own cache, because all guides have the same module name.
    cache = tmp_path_factory.getbasetemp() / "mypy"
    (tmp_path / "app.py").write_text(find_sample(f"{page}.md", "python"))
    status, output = run(tmp_path, "python", "-m", "mypy", "--strict", f"--cache-dir={cache}", "app.py")
    assert status == 0, output


def test_the_order_guide_passes_its_rehearsal(rehearse):
    rehearsed = rehearse("order.md", "/orders", {"id": "po-1", "cents": 5}, tolerate=["mailing"])
    assert rehearsed.steps == ["charge", "save", "mail"]
    assert rehearsed.effects == ["charging po-1 5", "mailing po-1", ("po-1", ANY)]


def test_an_order_runs_once_and_its_correction_can_be_replayed(start):
    with start("order.md", "uvicorn") as app:
        orders = [("po-1", 5), ("po-1", 5), ("po-2", 0), ("po-2", 7)]
        for id, cents in orders:
            app.push("/orders", id=id, cents=cents)
        advice = re.search(r"`pushonce (replay --prefer-newest \S+)` runs the later", app.cli("show", "orders:po-2"))
        app.cli(*advice[1].split())
        assert app.printed() == "charging po-1 5, mailing po-1, charging po-2 7, mailing po-2"
        assert app.query("SELECT order_id FROM sales") == ["po-1", "po-2"]


def test_the_newest_guide_passes_its_rehearsal(rehearse):
    event = {"created": 7, "data": {"object": {"object": "subscription", "id": "sub_1", "status": "active"}}}
    rehearsed = rehearse("newest.md", "/stripe", event)
    assert (rehearsed.steps, rehearsed.effects) == ([], [("sub_1", "active", 7)])


def test_the_newest_of_two_events_wins(rehearse):
    def update(created, status):
        subscription = {"object": "subscription", "id": "sub_1", "status": status}
        return "/stripe", {"created": created, "data": {"object": subscription}}

    events = {"old": update(1, "incomplete"), "new": update(2, "active")}
    rehearse("newest.md", events, check=lambda run: run.effects == [("sub_1", "active", 2)])


def test_the_table_has_the_newest_status(start):
    with start("newest.md") as app:
        objects = [{"object": "subscription", "id": "sub_1", "status": status} for status in ("active", "incomplete")]
        events = zip([2, 1, 3], [*objects, {"object": "balance"}], strict=True)
        outcomes = [app.push("/stripe", created=1_700_000_000 + age, data={"object": it}) for age, it in events]
        assert (outcomes, app.query("SELECT status FROM subscriptions")) == (["ran", "stale", "ran"], ["active"])


def test_the_signals_guide_passes_its_rehearsal(rehearse):
    rehearsed = rehearse("signals.md", "/trials", {"tenant": "a", "user": 1}, signals={"paid": None})
    assert (rehearsed.steps, rehearsed.effects) == (["welcome", "paid", "reminder"], ["welcome a 1"])
    rehearsed = rehearse("signals.md", "/payments", {"tenant": "a", "user": 1, "payment": 1})
    assert (rehearsed.steps, rehearsed.effects) == (["thanks"], ["thanks a 1"])


def test_no_reminder_begins_after_the_payment(rehearse):
    events = {path: (path, {"tenant": "a", "user": 1, "payment": 1}) for path in ("/trials", "/payments")}
    rehearse("signals.md", events, check=lambda run: not run.began_after("reminder", "/payments"))


@pytest.mark.parametrize("start", [pytest.param("python", marks=pytest.mark.basic), "ts"], indirect=True)
def test_only_a_user_who_has_not_paid_is_reminded(start):
    with start("signals.md") as app:
        for path, tenant, user in [("/payments", "a", 1), ("/trials", "a", 1), ("/trials", "a", 2), ("/trials", "z", 2)]:
            app.push(path, tenant=tenant, user=user, payment=user)
        app.push("/payments", tenant="a", user=2, payment=2)
        app.skip_wait()
        app.push("/payments", tenant="z", user=2, payment=2)
        assert app.printed() == "thanks a 1, welcome a 1, welcome a 2, welcome z 2, thanks a 2, reminder z 2, thanks z 2"


def test_the_reminders_guide_passes_its_rehearsal(rehearse):
    starts_at = (datetime.now(timezone.utc) + timedelta(days=1)).isoformat()
    booking = {"id": 7, "version": 1, "starts_at": starts_at, "is_cancelled": False}
    rehearsed = rehearse("reminders.md", "/bookings", booking, tolerate=["confirmation", "reminder"])
    assert (rehearsed.steps, rehearsed.effects) == (["confirm", "due", "remind"], ["confirmation 1", "reminder 1"])


def test_no_reminder_begins_after_the_booking_is_cancelled(rehearse):
    booking = {"id": 7, "version": 1, "starts_at": (datetime.now(timezone.utc) + timedelta(days=1)).isoformat()}
    events = {"booked": booking | {"is_cancelled": False}, "cancelled": booking | {"version": 2, "is_cancelled": True}}
    events = {name: ("/bookings", data) for name, data in events.items()}
    rehearse("reminders.md", events, check=lambda run: not run.began_after("remind", "cancelled"))


def test_a_booking_gets_only_its_last_reminder(start):
    starts_at = (datetime.now(timezone.utc) + timedelta(days=1)).isoformat()
    with start("reminders.md") as app:
        for version in 1, 2, 3, 4, 5:
            app.push("/bookings", id=7, version=version, starts_at=starts_at, is_cancelled=version == 4)
        app.skip_wait()
        assert app.printed() == "confirmation 1, confirmation 2, confirmation 3, confirmation 5, reminder 5"


def test_the_slow_job_guide_passes_its_rehearsal(rehearse):
    rehearsed = rehearse("slow-job.md", "/github", {"after": "c0ffee"}, tolerate=["building"])
    assert (rehearsed.steps, rehearsed.effects) == (["build"], ["building c0ffee"])


def test_a_build_runs_once_after_its_ack(start):
    with start("slow-job.md") as app:
        assert app.cli("push", "/github", '{"after": "c0ffee"}', "--times", "2").count("202 ") >= 1
        wait_until(lambda: "builds:" in app.cli("list", "--status", "done"))
        assert (app.printed(), CLIENT.get(app.url).text) == ("building c0ffee", "a page")


@pytest.mark.long
def test_the_vendor_job_guide_passes_its_rehearsal(rehearse):
    rehearsed = rehearse("vendor-job.md", "/renders", {"id": 1}, tolerate=["publishing"], signals={"finished": "done.mp4"})
    assert rehearsed.steps == ["submit", "finished", "publish", *(f"poll/{turn}" for turn in range(29))]
    assert (rehearsed.effects, rehearsed.is_sampled) == (["submit 1", "publishing done.mp4"], True)


def test_a_job_is_polled_until_its_callback(start):
    with start("vendor-job.md") as app:
        app.push("/renders", id=1)
        app.skip_wait()
        assert app.push("/callback", video=1, url="done.mp4") == "ran"
        wait_until(lambda: app.printed() == "submit 1, poll 1, publishing done.mp4")


def test_the_approval_guide_passes_its_rehearsal(rehearse):
    rehearsed = rehearse("approval.md", "/expenses", {"id": "a"}, signals={"decision": True})
    assert (rehearsed.steps, rehearsed.effects) == (["ask", "decision", "tell", "escalate"], ["ask a", "approved a"])


def test_an_expense_has_one_result_whenever_the_form_is_sent(rehearse):
    form = {"headers": {"content-type": "application/x-www-form-urlencoded"}}
    events = {"expense": ("/expenses", {"id": "a"}), "decision": ("/decisions/a", b"approved=true", form)}
    results = set()
    rehearse("approval.md", events, check=lambda run: results.add(run.effects[-1]) or len(run.effects) <= 3)
    assert results == {"approved a", "expired a"}


def test_an_expense_is_decided_or_escalates_and_expires(start):
    with start("approval.md") as app:

        def reject(id):
            return CLIENT.post(f"{app.url}/decisions/{id}", data={"approved": "false"}).status_code

        assert CLIENT.post(f"{app.url}/form", data={"id": "a"}).text == "Submitted"
        assert reject("a") == 404
        app.push("/expenses", id="a")
        app.skip_wait()
        assert reject("a") == 200
        wait_until(lambda: "expenses:a" in app.cli("list", "--status", "done"))
        app.push("/expenses", id="b")
        for _ in range(2):
            app.skip_wait()
        assert reject("b") == 410
        assert app.printed() == "publish a, ask a, escalate a, rejected a, ask b, escalate b, expired b"


def test_the_nightly_job_guide_passes_its_rehearsal(rehearse):
    rehearsed = rehearse("nightly-job.md", "/billing", None, period="2026-01-05")
    assert rehearsed.effects[2:] == ["billing eve for 2026-01-05", "billed ada eve; declined bob"]


def test_a_day_is_billed_once_despite_a_forced_run(start):
    with start("nightly-job.md") as app:
        # Two forced runs, whose next tick is later on the same day in Berlin.
        outcomes = [app.cli("push", "/billing", "--at", f"2099-01-06T{time}:00:00Z").split()[1] for time in (21, 22)]
        assert outcomes == ["ran", "duplicate"]
        billed = [f"billing {customer} for 2099-01-05" for customer in ("ada", "bob", "eve")]
        assert app.printed().split(", ") == [*billed, "billed ada eve; declined bob"]


def test_only_an_upload_is_imported(start):
    with start("import.md") as app:
        for kind in "METADATA_UPDATE", "FINALIZE", "FINALIZE", "DELETE":
            attributes = "bucketId=b", "objectId=a.csv", "objectGeneration=1", f"eventType=OBJECT_{kind}"
            app.cli("push", "/imports", '{"name": "a.csv", "generation": "1"}', *(f"--attribute={it}" for it in attributes))
        # An event of Eventarc has no envelope, and none of those attributes.
        status, output = run(app.folder, WHEEL, "push", "/imports", '{"id": 1}', "--header", "ce-type: finalized")
        assert (status, "ce-type" in output, "the JSON members: id" in output) == (1, True, True)
        app.cli("discard", "--all", "--consumer", "imports")
        assert app.printed() == "saving 500 rows, saving 500 rows, saving 200 rows, imported a.csv with 0 invalid batches"
