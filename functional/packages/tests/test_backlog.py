"""A burst of deferred events for a real gunicorn with two threads."""

from service import WHEEL, Service, wait_until

GUNICORN = "python -m gunicorn --bind 127.0.0.1:$PORT --threads 2 small_app:app"


def test_a_page_responds_during_a_backlog_whose_events_run_once_each(tmp_path):
    app, ids = Service((WHEEL, GUNICORN), tmp_path, "small_app.toml"), [str(number) for number in range(500)]
    app.start()
    try:
        assert {app.client.post("/jobs", json={"id": id}).status_code for id in ids} == {202}
        wait_until(lambda: app.events("jobs"))
        assert app.client.get("/").text == "a page"
        assert app.events("jobs") == ["0"]
        (tmp_path / "go").touch()
        for count in range(100, 501, 100):
            wait_until(lambda count=count: len(app.events("jobs")) >= count)
        assert app.events("jobs") == ids
    finally:
        app.stop()
