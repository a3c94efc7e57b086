# Which alerts there are, what they look at, and that each links to its heading in the runbook.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  project = "shop-prod"
  region  = "europe-west1"
  image   = "europe-west1-docker.pkg.dev/shop-prod/images/orders@sha256:00"
  name    = "orders"

  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

run "every_alert_links_to_its_heading" {
  command = plan
  variables {
    runbook_url           = "https://example.com/runbook.md"
    notification_channels = ["projects/shop-prod/notificationChannels/1"]
  }

  assert {
    condition = keys(output.alerts) == [
      "attempts-running-out", "backlog-near-retention", "backlog-too-old", "dead-letter-backlog", "dead-lettered",
      "dead-lettered-by-handler", "lost",
      "misuse", "mixed-tokens", "push-failing", "push-refused", "push-too-slow", "unauthorized", "unavailable", "uncertain",
    ]
    error_message = "the alerts are ${join(", ", keys(output.alerts))}"
  }
  assert {
    condition     = alltrue([for key, alert in merge(google_monitoring_alert_policy.metric, google_monitoring_alert_policy.log) : endswith(alert.documentation[0].content, "https://example.com/runbook.md#${key}")])
    error_message = "every alert must link to its heading in the runbook"
  }
  assert {
    condition     = alltrue([for alert in merge(google_monitoring_alert_policy.metric, google_monitoring_alert_policy.log) : alert.notification_channels == tolist(["projects/shop-prod/notificationChannels/1"])])
    error_message = "every alert must have the notification channel"
  }
}

run "metrics_units_and_thresholds" {
  command = plan

  assert {
    condition = { for key, alert in google_monitoring_alert_policy.metric : key => [
      regex("subscription_id = (?:one_of\\()?\"([^\"]+)\"", alert.conditions[0].condition_threshold[0].filter)[0],
      regex("pubsub.googleapis.com/subscription/([a-z0-9_]+)", alert.conditions[0].condition_threshold[0].filter)[0],
      tostring(alert.conditions[0].condition_threshold[0].threshold_value),
      alert.conditions[0].condition_threshold[0].duration,
      ] } == {
      dead-lettered          = ["orders-push", "dead_letter_message_count", "0", "0s"]
      dead-letter-backlog    = ["orders-dead-letter", "num_undelivered_messages", "0", "3600s"]
      backlog-too-old        = ["orders-push", "oldest_unacked_message_age", "2340", "300s"]   # seconds
      backlog-near-retention = ["orders-push", "oldest_unacked_message_age", "302400", "300s"] # seconds
      push-too-slow          = ["orders-push", "push_request_latencies", "480000000", "300s"]  # microseconds
      push-refused           = ["orders-push", "push_request_count", "0", "0s"]
      push-failing           = ["orders-push", "push_request_count", "0.5", "600s"]
    }
    error_message = "metric, subscription, threshold or duration"
  }
  assert {
    condition     = strcontains(google_monitoring_alert_policy.metric["dead-lettered"].documentation[0].content, "/subscriptions/orders-dead-letter`")
    error_message = "`pushonce receive` must name the dead-letter subscription"
  }
  assert {
    condition     = strcontains(google_monitoring_alert_policy.metric["push-refused"].conditions[0].condition_threshold[0].filter, "metric.labels.response_class = \"remote_server_4xx\"")
    error_message = "the alert must count only 4xx"
  }
  assert {
    condition     = google_monitoring_alert_policy.metric["push-too-slow"].conditions[0].condition_threshold[0].aggregations[0].per_series_aligner == "ALIGN_PERCENTILE_99"
    error_message = "the alert must look at the 99th percentile"
  }
}

run "failing_pushes_are_a_share_of_each_subscriptions_own" {
  command = plan
  variables {
    routes = { charge = "/charge", email = "/email" }
  }

  assert {
    condition = [for condition in google_monitoring_alert_policy.metric["push-failing"].conditions[0].condition_threshold : [
      condition.denominator_filter,
      trimprefix(condition.filter, condition.denominator_filter),
      ]] == [[
      "resource.type = \"pubsub_subscription\" AND resource.labels.subscription_id = one_of(\"orders-charge-push\", \"orders-email-push\") AND metric.type = \"pubsub.googleapis.com/subscription/push_request_count\"",
      " AND metric.labels.response_class != \"ack\"",
    ]]
    error_message = "the alert must divide all pushes but the acked ones by all pushes"
  }
  assert {
    condition = alltrue([
      for condition in google_monitoring_alert_policy.metric["push-failing"].conditions[0].condition_threshold :
      jsonencode(condition.aggregations) == jsonencode(condition.denominator_aggregations) && condition.aggregations[0].group_by_fields == tolist(["resource.label.subscription_id"])
    ])
    error_message = "both sides must be summed alike, for each subscription"
  }
}

run "each_log_alert_looks_for_its_event" {
  command = plan
  variables {
    sizing = { max_delivery_attempts = 20 }
  }

  assert {
    condition = { for key, alert in google_monitoring_alert_policy.log : key => trimprefix(alert.conditions[0].condition_matched_log[0].filter, "resource.type = \"cloud_run_revision\" AND resource.labels.service_name = \"orders\" AND ") } == {
      dead-lettered-by-handler = "jsonPayload.event = \"dead-lettered\""
      uncertain                = "jsonPayload.event = \"uncertain\""
      lost                     = "jsonPayload.event = \"lost\""
      misuse                   = "jsonPayload.event = (\"misuse\" OR \"shared-consumer\" OR \"incomplete\" OR \"finding\" OR \"conflict\" OR \"unkeyed\" OR \"refused\")"
      mixed-tokens             = "jsonPayload.event = \"mixed-tokens\""
      unauthorized             = "jsonPayload.event = \"unauthorized\""
      unavailable              = "jsonPayload.event = \"unavailable\" AND severity >= ERROR"
      attempts-running-out     = "jsonPayload.event = \"in-progress\" AND jsonPayload.delivery_attempt >= 18"
    }
    error_message = "filters"
  }
  assert {
    condition     = alltrue([for alert in google_monitoring_alert_policy.metric : alert.alert_strategy[0].auto_close == "1800s"])
    error_message = "the incident of a metric closes soon, so that the next one is reported"
  }
  assert {
    condition     = alltrue([for alert in google_monitoring_alert_policy.log : alert.alert_strategy[0].notification_rate_limit[0].period == "3600s"])
    error_message = "an alert on log lines needs a limit"
  }
}

run "an_alert_is_in_the_project_of_its_subscription" {
  command = plan
  variables {
    dead_letter_project               = "shop-letters"
    notification_channels             = ["projects/shop-prod/notificationChannels/1"]
    dead_letter_notification_channels = ["projects/shop-letters/notificationChannels/2"]
  }

  assert {
    condition = (
      google_monitoring_alert_policy.metric["dead-letter-backlog"].project == "shop-letters"
      && google_monitoring_alert_policy.metric["dead-letter-backlog"].notification_channels == tolist(["projects/shop-letters/notificationChannels/2"])
      && google_monitoring_alert_policy.metric["dead-lettered"].project == "shop-prod"
    )
    error_message = "only the alert on the dead-letter backlog belongs to the other project"
  }
}

run "no_alerts_if_switched_off" {
  command = plan
  variables {
    alerts = false
  }

  assert {
    condition     = length(output.alerts) == 0
    error_message = "no alert"
  }
  assert {
    condition     = length(google_logging_metric.outcome) == 0 && !strcontains(google_monitoring_dashboard.this[0].dashboard_json, "prometheusQuery")
    error_message = "the dashboard alone must need no role in Cloud Logging"
  }
}
