"""Plays duplicates, crashes and failures against the handler, without a server or a database."""

import app
from pushonce.testing import may_fail, rehearse


def test_an_order_is_charged_and_mailed_once(monkeypatch):
    calls = {}

    def call_provider(effect, idempotency_key):
        """Like a real provider, it can be busy, and drops a call whose key it has seen."""
        may_fail(TimeoutError())
        return calls.setdefault(idempotency_key, effect)

    monkeypatch.setattr(app, "charge", lambda order, idempotency_key: call_provider(f"charge {order.id}", idempotency_key))
    monkeypatch.setattr(app, "send_receipt", lambda payment, idempotency_key: call_provider("mail", idempotency_key))
    rehearsed = rehearse(app.app, "/orders", {"id": "po-1", "cents": 1999}, effects=calls.values, reset=calls.clear)
    assert rehearsed.effects == ["charge po-1", "mail"]
    # A renamed step would run again for unfinished orders, so pin the names.
    assert rehearsed.steps == ["charge", "mail"]
