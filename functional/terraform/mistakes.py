#!/usr/bin/env python3
"""Makes one mistake after the other in a copy of the module, and expects the right check to refuse each.

mistakes.py COPY    run it through `with-provider`, with a mirror of the real provider as in `check`
"""
import concurrent.futures
import re
import shutil
import sys
from pathlib import Path

from refusals import ALL, Refused, alerts, auth, console, dead, eventarc, firestore, grants, order, plan, push
from refusals import replaced, run, runbook, service, sizing, store, validate

PUSH, IAM, SERVICE, ALERTS, STORE, DEAD = ("push.tf", "iam.tf", "service.tf", "alerts.tf", "store.tf", "dead_letter.tf")
SIZING, EXAMPLE = "modules/sizing/main.tf", "examples/orders/main.tf"


def block(header):
    """A whole block with the comments above it."""
    return re.compile(rf"(?m)^(?: *#.*\n)*( *){re.escape(header)} \{{\n(?:.*\n)*?\1\}}\n")


def line(text):
    return re.compile(rf"(?m)^ *{re.escape(text)}.*\n")


# Name, file, text, replacement, the check that refuses it, and a pattern in its output.
MISTAKES = [
    # Mistakes that terraform finds with the provider's schema.
    ("a misspelt argument", PUSH, "ack_deadline_seconds ", "ack_deadline_second ", validate, "Unsupported argument"),
    ("a misspelt block", PUSH, "  retry_policy {", "  retry_polcy {", validate, "Unsupported block type"),
    ("a misspelt type", DEAD, '"google_pubsub_topic" "dead', '"google_pubsub_topics" "dead', validate, "Invalid resource type"),
    ("a misspelt attribute", PUSH, "this.uri}", "this.url}", validate, "Unsupported attribute"),
    ("a missing resource", PUSH, "google_service_account.push.email", "google_service_account.pusher.email", validate, "undeclared resource"),
    ("a required argument is missing", SERVICE, line("location            ="), "", validate, "Missing required argument"),
    ("a wrong type", "main.tf", "disable_on_destroy = false", 'disable_on_destroy = "never"', validate, "Incorrect attribute value type"),
    ("a block is repeated", PUSH, "  retry_policy {", '  retry_policy {\n    minimum_backoff = "1s"\n  }\n  retry_policy {', validate, "Too many retry_policy blocks"),
    ("a read-only attribute is set", SERVICE, "  custom_audiences ", '  uri = "https://x"\n  custom_audiences ', validate, "unconfigurable"),
    ("a wrong comparison", ALERTS, "COMPARISON_GT", "COMPARISON_MORE", alerts, "COMPARISON_MORE"),
    ("a wrong mode of the database", STORE, '"OPTIMISTIC"', '"OPTIMISTICALLY"', validate, "OPTIMISTICALLY"),
    ("exactly-once delivery on a push", PUSH, "  filter ", "  enable_exactly_once_delivery = true\n  filter ", plan, "Conflicting arguments"),
    ("an endpoint without TLS", PUSH, "${google_cloud_run_v2_service.this.uri}", "http://orders", plan, "push endpoints are HTTPS"),
    ("an ack deadline above 600 seconds", PUSH, "= local.sizing.ack_deadline_seconds", "= 601", plan, "out of range"),
    ("a duration that is not a whole minute", ALERTS, "each.value.minutes * 60", "each.value.minutes * 50", plan, "multiple of 60"),
    ("a misspelt variable in a call", EXAMPLE, "  path ", "  pathh ", plan, "Unsupported argument"),
    ("a needed variable is missing in a call", EXAMPLE, line("image   ="), "", plan, "Missing required argument"),
    # The sizing.
    ("a retention that the fewest attempts outlast", EXAMPLE, line("startup_probe_path"), "  sizing = { retention_seconds = 600 }\n", plan, "retention_seconds is 600: expected more than"),
    *(
        (name, SIZING, what, instead, sizing, "every_case_of_the_table.*fail")
        for name, what, instead in (
            ("too few attempts are accepted", "local.attempts >= local.needed", "true"),
            ("a short retention is accepted", "local.s.retention_seconds > local.longest", "true"),
            ("no warning of the ttl", "local.s.ttl_seconds >= local.s.retention_seconds", "true"),
            ("the successful delivery is not counted", "needed = 2 +", "needed = 1 +"),
            ("the lease is not counted", " + local.s.lease_seconds", ""),
            ("the ack deadlines are not counted", " + local.attempts * local.s.ack_deadline_seconds", ""),
        )
    ),
    ("the real backoff doubles", SIZING, "pow(1.3, i)", "pow(2, i)", sizing, "every_case_of_the_table.*fail"),
    ("a wrong sizing is not refused", SERVICE, "length(module.sizing.refused) == 0", "length(module.sizing.refused) >= 0", push, "a_retention_that_the_attempts_outlast_is_refused.*fail"),
    ("a warning is not shown", "main.tf", "length(module.sizing.warned) == 0", "length(module.sizing.warned) >= 0", push, "a_ttl_below_the_retention_is_warned_of.*fail"),
    ("the service does not get the sizing", SERVICE, "value in local.sizing", "value in {}", push, "numbers of the service's environment"),
    ("the request timeout is a fixed number", SERVICE, '"${var.request_timeout_seconds}s"', '"600s"', push, "numbers of the subscription"),
    # The subscription.
    ("no retry policy", PUSH, block("retry_policy"), "", push, "the_sizing_reaches_service_and_subscription.*fail"),
    ("no maximum backoff", PUSH, line("maximum_backoff"), "", push, "the_sizing_reaches_service_and_subscription.*fail"),
    ("the subscription expires", PUSH, block("expiration_policy"), "", push, "wrapped_by_default.*fail"),
    ("the subscription expires in 31 days", PUSH, 'ttl = ""', 'ttl = "2678400s"', push, "never expires"),
    ("no dead-letter policy", PUSH, block("dead_letter_policy"), "", push, "wrapped_by_default.*fail"),
    ("dead letters go to the source topic", PUSH, "= google_pubsub_topic.dead_letter.id", "= local.topics[each.key]", push, "dead letters go to the dead-letter topic"),
    ("no token", PUSH, block("oidc_token"), "", push, "wrapped_by_default.*fail"),
    ("another account's token", PUSH, "= google_service_account.push.email", "= google_service_account.run.email", push, "the token names the push account"),
    ("no audience", PUSH, line("audience "), "", auth, "platform_by_default.*fail"),
    ("unwrapped without metadata", PUSH, "write_metadata = true", "write_metadata = false", push, "without the metadata"),
    ("never unwrapped", PUSH, block('dynamic "no_wrapper"'), "", push, "unwrapped_brings_the_metadata.*fail"),
    ("the push does not wait for its grant", PUSH, "    google_cloud_run_v2_service_iam_member.push_invoker,\n", "", order, "does not wait"),
    ("the trigger does not wait for its grant", "eventarc.tf", "    google_cloud_run_v2_service_iam_member.push_invoker,\n", "", order, "does not wait"),
    # Dead letters.
    ("no dead-letter subscription", DEAD, block('resource "google_pubsub_subscription" "dead_letter"'), "", dead, "undeclared resource"),
    ("the dead-letter subscription is elsewhere", DEAD, "= google_pubsub_topic.dead_letter.id", '= google_pubsub_topic.this["orders"].id', dead, "it is on the dead-letter topic"),
    ("the dead-letter subscription expires", DEAD, block("expiration_policy"), "", dead, "never_expires.*fail"),
    ("dead letters are kept for a week", DEAD, "2678400s", "604800s", dead, "31 days"),
    # The grants: each removed, with another role, or for another account.
    ("no invoker", IAM, block('resource "google_cloud_run_v2_service_iam_member" "push_invoker"'), "", grants, "push_invoker"),
    ("another role than invoker", IAM, re.compile(r'("push_invoker" \{(?:.*\n)*?.*)roles/run.invoker'), r"\1roles/run.viewer", grants, "run.invoker for the push account"),
    ("the wrong account invokes", IAM, "google_service_account.push.email", "google_service_account.run.email", grants, "run.invoker for the push account"),
    ("no invoker for the further accounts", IAM, block('resource "google_cloud_run_v2_service_iam_member" "more_invokers"'), "", grants, "more_invokers"),
    ("the further accounts are not expected", SERVICE, "var.more_push_accounts, local.console_callers", "local.console_callers", grants, "the service expects both accounts"),
    ("no publisher of dead letters", IAM, block('resource "google_pubsub_topic_iam_member" "dead_letter_publisher"'), "", grants, "dead_letter_publisher"),
    ("another role than publisher", IAM, "roles/pubsub.publisher", "roles/pubsub.viewer", grants, "pubsub.publisher on the dead-letter topic"),
    ("publisher on the topic itself", IAM, "= google_pubsub_topic.dead_letter.name", '= "orders"', grants, "pubsub.publisher on the dead-letter topic"),
    ("no subscriber on the source", IAM, block('resource "google_pubsub_subscription_iam_member" "source_subscriber"'), "", grants, "source_subscriber"),
    ("another role than subscriber", IAM, re.compile(r'("source_subscriber" \{(?:.*\n)*?.*)roles/pubsub.subscriber'), r"\1roles/pubsub.viewer", grants, "pubsub.subscriber on the source"),
    ("subscriber on the dead letters", IAM, "= google_pubsub_subscription.push[each.key].name", "= google_pubsub_subscription.dead_letter.name", grants, "pubsub.subscriber on the source"),
    ("the project's id instead of its number", "main.tf", "data.google_project.this.number", "data.google_project.this.project_id", grants, "by the project's number"),
    ("the grant outlives its subscription", IAM, line("replace_triggered_by"), "", replaced, "is not replaced"),
    ("no subscriber on Eventarc's subscription", IAM, block('resource "google_pubsub_subscription_iam_member" "eventarc_subscriber"'), "", eventarc, "eventarc_subscriber"),
    ("another role on Eventarc's subscription", IAM, re.compile(r'("eventarc_subscriber" \{(?:.*\n)*?.*)roles/pubsub.subscriber'), r"\1roles/pubsub.viewer", eventarc, "pubsub.subscriber on Eventarc's"),
    ("no token creator, though asked for", IAM, block('resource "google_service_account_iam_member" "push_token_creator"'), "", grants, "push_token_creator"),
    ("token creator on another account", IAM, "= google_service_account.push.name", "= google_service_account.run.name", grants, "on that one account"),
    ("token creator, though not asked for", IAM, "var.grant_token_creator ? 1 : 0", "1", grants, "not granted unless asked for"),
    ("no datastore.user", IAM, block('resource "google_project_iam_member" "datastore_user"'), "", grants, "datastore_user"),
    ("more than datastore.user", IAM, "roles/datastore.user", "roles/datastore.owner", grants, "datastore.user on the one database"),
    ("datastore.user on every database", IAM, block("condition"), "", grants, "the_service_reads_its_own_database_only.*fail"),
    ("no secretAccessor", IAM, block('resource "google_secret_manager_secret_iam_member" "store"'), "", grants, "secret_iam_member"),
    ("more than secretAccessor", IAM, "secretmanager.secretAccessor", "secretmanager.admin", grants, "secretAccessor on the one secret"),
    ("no public grant, though asked for", IAM, block('resource "google_cloud_run_v2_service_iam_member" "public_invoker"'), "", auth, "public_invoker"),
    ("a public grant, though not asked for", IAM, 'var.public == "all-users" ? 1 : 0', "1", grants, "the service is not public"),
    (
        "a binding", IAM, re.compile(r'"google_pubsub_topic_iam_member" "dead_letter_publisher"((?:.*\n)*?.*)member  = local.pubsub_agent'),
        r'"google_pubsub_topic_iam_binding" "dead_letter_publisher"\1members = [local.pubsub_agent]', order, "replaces the grants of others",
    ),
    # Who may push.
    ("platform on a public service", "variables.tf", 'var.public == "no" || var.auth == "verify"', "var.public != null", auth, "platform_on_a_public_service_is_refused.*fail"),
    ("Cloud Run does not know the further audiences", SERVICE, re.compile(r"concat\(\[local.audience\], \[for .*\]\)"), "[local.audience]", auth, "have one audience"),
    ("Cloud Run does not know the audience", SERVICE, line("custom_audiences"), "", auth, "platform_by_default.*fail"),
    *(
        (f"the service does not get {name}", SERVICE, line(f"{name} "), "", auth, "platform_by_default.*fail")
        for name in ("PUSHONCE_PUSH_AUTH", "PUSHONCE_PUSH_AUDIENCE", "PUSHONCE_PUSH_SERVICE_ACCOUNT")
    ),
    # The service and its store.
    ("CPU is always on", SERVICE, line("cpu_idle"), "", service, "CPU while a request is active"),
    ("the default account", SERVICE, line("service_account  "), "", grants, "the_service_reads_its_own_database_only.*fail"),
    ("the service does not wait for its grants", SERVICE, line("terraform_data.grant_wait,"), "", order, "does not wait for its grants"),
    ("no startup probe", SERVICE, block("startup_probe"), "", service, '"defaults"... fail'),
    ("no liveness probe", SERVICE, block("liveness_probe"), "", service, '"defaults"... fail'),
    ("APIs are disabled with the module", "main.tf", "disable_on_destroy = false", "disable_on_destroy = true", service, "APIs outlive the module"),
    ("memory below the budget", "variables.tf", "var.memory_mib >= 2 * var.body_budget_mib", "var.memory_mib > 0 * var.body_budget_mib", service, "less_memory_than_the_budget_needs_is_refused.*fail"),
    ("the environment overrides the module's own variables", SERVICE, block("precondition"), "", service, "environment_cannot_override_the_sizing.*fail"),
    ("the service does not get its store", SERVICE, "{ PUSHONCE_STORE = local.store }", "{}", store, "a_database_in_datastore_mode.*fail"),
    ("a password as a parameter in the settings", "variables.tf", "(pass|password|", "(", store, "a_password_as_a_parameter_is_refused.*fail"),
    ("a password in the settings", "variables.tf", "var.store == null || !can(", "var.store == null || true || can(", store, "a_password_in_the_settings_is_refused.*fail"),
    ("Firestore's native mode", STORE, '"DATASTORE_MODE"', '"FIRESTORE_NATIVE"', store, "Datastore mode, optimistic"),
    ("pessimistic concurrency", STORE, '"OPTIMISTIC"', '"PESSIMISTIC"', store, "Datastore mode, optimistic"),
    ("an unprotected database", STORE, line("delete_protection_state"), "", store, "a_database_in_datastore_mode.*fail"),
    ("a TTL policy on another property", STORE, 'field      = "expires_at"', 'field      = "expires"', store, "on our kind and database"),
    # The console.
    ("a console without IAP", "console.tf", 'iap-enabled" = "true"', 'iap-enabled" = "false"', console, "IAP must be enabled"),
    ("the console gets every secret", "console.tf", '"^(PGSSL|AWS_)"', '"^"', console, "must not get the handler's secrets"),
    ("the console may use every database", "console_iam.tf", block("condition"), "", console, "the_console_runs_behind_iap.*fail"),
    # An existing Firestore database.
    ("the user's database is managed", STORE, "count = local.datastore ?", "count = local.uses_database ?", firestore, "must not manage the user's database"),
    ("the URL's collection is ignored", STORE, "(?:kind|collection)", "kind", firestore, "both overrides are on our collection"),
    ("the exemption keeps the indexes", STORE, line("index_config {}"), "", firestore, "both overrides disable indexes"),
    ("an exemption in Enterprise edition", STORE, "count = local.standard_native", "count = local.native_mode", firestore, "Enterprise edition refuses"),
    ("an exemption on every collection", "variables.tf", "__.*__|", "", firestore, "the_defaults_of_all_collections_are_refused.*fail"),
    # The alerts.
    *(
        (f"no alert {alert}", ALERTS, block(f"{alert} ="), "", alerts, "the alerts are")
        for alert in (
            "dead-lettered", "dead-letter-backlog", "backlog-too-old", "backlog-near-retention", "push-too-slow", "push-refused",
            "push-failing",
            "uncertain", "lost", "misuse", "mixed-tokens", "dead-lettered-by-handler", "unauthorized", "unavailable", "attempts-running-out",
        )
    ),
    ("a 429 is no failing push", ALERTS, '!= \\"ack', '= \\"remote_server_5xx', alerts, "all pushes but the acked ones"),
    ("microseconds taken for seconds", ALERTS, " * 1000000", "", alerts, "metric, subscription, threshold or duration"),
    ("a backlog of the wrong subscription", ALERTS, '"${google_pubsub_subscription.dead_letter.name', '"${local.subscriptions[0]', alerts, "metric, subscription, threshold or duration"),
    ("advice to receive from the wrong subscription", ALERTS, "/${google_pubsub_subscription.dead_letter.name", "/${local.subscriptions[0]", alerts, "must name the dead-letter subscription"),
    ("an alert on another event", ALERTS, '\\"uncertain\\"', '\\"uncertian\\"', alerts, "filters"),
    ("alerts don't link to their headings", ALERTS, "#${each.key}", "", alerts, "every alert must link to its heading"),
    ("an incident stays open for a week", ALERTS, 'auto_close = "1800s"', 'auto_close = "604800s"', alerts, "closes soon"),
    ("alerts have no notification channel", ALERTS, line("notification_channels = var"), "", alerts, "every alert must have the notification channel"),
    ("an alert that the runbook doesn't describe", ALERTS, re.compile(r"^    lost = \{", re.M), "    gone = {", runbook, "#lost describes an alert that doesn't exist"),
]


def mutated(text, what, instead):
    if isinstance(what, str):
        return text.replace(what, instead, 1)
    return what.sub(instead, text, count=1)


def without(text, resource):
    """The text without references to a removed resource, so that the rest stays valid."""
    text = re.sub(rf"(?m)^ *{re.escape(resource)},\n", "", text)
    text = re.sub(rf"(?m)^moved \{{\n *from = {re.escape(resource)}\b.*\n.*\n\}}\n", "", text)
    text = text.replace(f" in {resource} :", " in [] :")
    return re.sub(rf"\b{re.escape(resource)}\b(\[[^]]*\])?(\.\w+)?", '"gone"', text)


def gone(before, after):
    """The resources that the mistake removed or renamed."""
    declared = [set(re.findall(r'(?m)^resource "(\w+)" "(\w+)"', text)) for text in (before, after)]
    return [".".join(resource) for resource in declared[0] - declared[1]]


def attempt(copy, mistake):
    """Makes a mistake and returns a fault if it wasn't refused as expected."""
    name, file, what, instead, refuses, says = mistake
    originals = {path: path.read_text(encoding="utf-8") for path in (copy / "terraform").rglob("*.tf")}
    target = copy / "terraform" / file
    text = mutated(originals[target], what, instead)
    if text == originals[target]:
        return f"{name}: the text is not in {file}"
    try:
        target.write_text(text, encoding="utf-8")
        for resource in gone(originals[target], text):
            for path in originals:
                path.write_text(without(path.read_text(encoding="utf-8"), resource), encoding="utf-8")
        return expect_refusal(copy, name, refuses, says)
    finally:
        for path, original in originals.items():
            path.write_text(original, encoding="utf-8")


def expect_refusal(copy, name, refuses, says):
    try:
        refuses(copy)
        return f"{name}: not refused"
    except Refused as refusal:
        if not re.search(says, refusal.said):
            return f"{name}: refused, but not with {says!r}:\n{refusal}"
    return None


def prepared(copy):
    """Initialises a copy and checks that it passes without a mistake."""
    try:
        for folder in ("", "modules/sizing", "examples/orders"):
            run(copy / "terraform" / folder, "terraform", "init")
        for passes in ALL:
            passes(copy)
    except Refused as refusal:
        sys.exit(f"refused without a mistake: {refusal}")


def main():
    first = Path(sys.argv[1])
    prepared(first)
    copies = [first, first.with_name(first.name + "-2")]
    shutil.copytree(first, copies[1], symlinks=True)
    with concurrent.futures.ThreadPoolExecutor(len(copies)) as pool:
        work = [pool.submit(lambda part, copy: [attempt(copy, m) for m in part], MISTAKES[n :: len(copies)], copy) for n, copy in enumerate(copies)]
        wrong = [one for part in work for one in part.result() if one]
    print("\n".join(wrong) or f"{len(MISTAKES)} mistakes, each refused")
    return 1 if wrong else 0


sys.exit(main())
