# The alerts. The key of each one is a heading of docs/runbook.md.

locals {
  subscription_is = "resource.type = \"pubsub_subscription\" AND resource.labels.subscription_id ="
  pushing         = "${local.subscription_is} one_of(${join(", ", [for name in local.subscriptions : "\"${name}\""])})"
  pubsub_metric   = "AND metric.type = \"pubsub.googleapis.com/subscription"

  # How long a healthy message may wait: for as long as its key can be held, and for one backoff more.
  longest_wait = module.sizing.held_seconds + local.sizing.max_backoff_seconds

  # On Pub/Sub's own metrics. Counts are summed over five minutes, because Pub/Sub waits longer and longer before it
  # delivers a refused message again. A condition would not hold for five minutes in a row.
  bring_back = join(" ", compact([
    var.receiver ? "" : "Store them with `pushonce receive projects/${local.dead_letter_project}/subscriptions/${google_pubsub_subscription.dead_letter.name}`.",
    "See why they failed with `pushonce failures`, deploy a fix, and run `pushonce replay --all`.",
  ]))

  metric_alerts = {
    dead-lettered = {
      severity  = "ERROR"
      what      = "Messages were not acked in ${local.sizing.max_delivery_attempts} attempts. They are ${var.receiver ? "kept in the store" : "in the dead-letter subscription"}. ${local.bring_back}"
      filter    = "${local.pushing} ${local.pubsub_metric}/dead_letter_message_count\""
      aligner   = "ALIGN_DELTA"
      reducer   = "REDUCE_SUM"
      threshold = 0
      minutes   = 0
    }
    dead-letter-backlog = {
      severity  = "WARNING"
      what      = "Dead letters have been waiting for an hour. Pub/Sub deletes them after 31 days. ${var.receiver ? "The receiver is failing, so read its log." : local.bring_back}"
      filter    = "${local.subscription_is} \"${google_pubsub_subscription.dead_letter.name}\" ${local.pubsub_metric}/num_undelivered_messages\""
      aligner   = "ALIGN_MAX"
      reducer   = "REDUCE_MAX"
      threshold = 0
      minutes   = 60
    }
    backlog-too-old = {
      severity  = "WARNING"
      what      = "A message has waited twice as long as a held key and the longest backoff can explain."
      filter    = "${local.pushing} ${local.pubsub_metric}/oldest_unacked_message_age\""
      aligner   = "ALIGN_MAX"
      reducer   = "REDUCE_MAX"
      threshold = 2 * local.longest_wait # seconds
      minutes   = 5
    }
    backlog-near-retention = {
      severity  = "CRITICAL"
      what      = "A message has waited for half of the retention of ${local.sizing.retention_seconds} s. At the end of it Pub/Sub deletes the message, and does not dead-letter it."
      filter    = "${local.pushing} ${local.pubsub_metric}/oldest_unacked_message_age\""
      aligner   = "ALIGN_MAX"
      reducer   = "REDUCE_MAX"
      threshold = local.sizing.retention_seconds / 2 # seconds
      minutes   = 5
    }
    push-too-slow = {
      severity  = "WARNING"
      what      = "One push in a hundred takes at least four fifths of the ack deadline of ${local.sizing.ack_deadline_seconds} s. At the deadline Pub/Sub hangs up and delivers again."
      filter    = "${local.pushing} ${local.pubsub_metric}/push_request_latencies\""
      aligner   = "ALIGN_PERCENTILE_99"
      reducer   = "REDUCE_MAX"
      threshold = 0.8 * local.sizing.ack_deadline_seconds * 1000000 # microseconds
      minutes   = 5
    }
    # Cloud Run's 429 has the class `unreachable`, and a timeout `deadline_exceeded`, so this counts all but acks.
    push-failing = {
      severity  = "ERROR"
      what      = "Most pushes of a subscription have failed for ten minutes. Each failure uses one of a message's ${local.sizing.max_delivery_attempts} delivery attempts."
      filter    = "${local.pushing} ${local.pubsub_metric}/push_request_count\" AND metric.labels.response_class != \"ack\""
      share_of  = "${local.pushing} ${local.pubsub_metric}/push_request_count\""
      aligner   = "ALIGN_DELTA"
      reducer   = "REDUCE_SUM"
      threshold = 0.5
      minutes   = 10
      # Longer than any pause of a failing message in its first ten minutes, even with a minute of push backoff. A longer
      # window would delay the alert, because the acks from before an outage outweigh the few pushes during it.
      window_seconds = 240
      # Push backoff slows a failing subscription, so a healthy one would outweigh it.
      by = ["resource.label.subscription_id"]
    }
    push-refused = {
      severity  = "ERROR"
      what      = "Cloud Run or the service returns 4xx to pushes. Each one uses a delivery attempt."
      filter    = "${local.pushing} ${local.pubsub_metric}/push_request_count\" AND metric.labels.response_class = \"remote_server_4xx\""
      aligner   = "ALIGN_DELTA"
      reducer   = "REDUCE_SUM"
      threshold = 0
      minutes   = 0
    }
  }

  # On the service's log lines. An alert on a log-based metric is refused for up to ten minutes after the metric was
  # made, so the first apply would fail.
  log_alerts = {
    uncertain = {
      severity = "CRITICAL"
      what     = "A handler succeeded, but this could not be recorded. The message was acked. If another copy of it comes, it may run again."
      filter   = "jsonPayload.event = \"uncertain\""
    }
    lost = {
      severity = "CRITICAL"
      what     = "A run or a step under at_most_once failed or crashed after it was marked. It does not run again."
      filter   = "jsonPayload.event = \"lost\""
    }
    misuse = {
      severity = "ERROR"
      what     = "The service or a producer has a bug: a message has no key, is no Pub/Sub push, or has another payload than before, a key is used by two verbs, two routes have one consumer name, an event was acked without one of its steps, or a run may have repeated or missed work."
      filter   = "jsonPayload.event = (\"misuse\" OR \"shared-consumer\" OR \"incomplete\" OR \"finding\" OR \"conflict\" OR \"unkeyed\" OR \"refused\")"
    }
    dead-lettered-by-handler = {
      severity = "ERROR"
      what     = "A handler rejected a message, or it failed too often. The message is a dead letter in the store or the topic, or could not be put there."
      filter   = "jsonPayload.event = \"dead-lettered\""
    }
    unauthorized = {
      severity = "ERROR"
      what     = "Push tokens are refused. If the audience or the account is wrong, healthy messages lose their attempts."
      filter   = "jsonPayload.event = \"unauthorized\""
    }
    mixed-tokens = {
      severity = "CRITICAL"
      what     = "An instance received push tokens both with and without a signature. If the service is public, those without one may be forged."
      filter   = "jsonPayload.event = \"mixed-tokens\""
    }
    unavailable = {
      severity = "WARNING"
      what     = "An instance can't start, or deliveries were refused before the work: the store fails, the budget for bodies is full, or a newer release wrote the record."
      # A shutdown has the same event at a lower level.
      filter = "jsonPayload.event = \"unavailable\" AND severity >= ERROR"
    }
    attempts-running-out = {
      severity = "WARNING"
      what     = "A message waits for a held key and has at most two of its ${local.sizing.max_delivery_attempts} attempts left. After them Pub/Sub dead-letters it, although it is healthy."
      filter   = "jsonPayload.event = \"in-progress\" AND jsonPayload.delivery_attempt >= ${local.sizing.max_delivery_attempts - 2}"
    }
  }
}

resource "google_monitoring_alert_policy" "metric" {
  for_each = { for key, alert in merge(local.metric_alerts, local.timer_alerts) : key => alert if var.alerts }

  # A metric belongs to the project of its subscription.
  project      = each.key == "dead-letter-backlog" ? local.dead_letter_project : var.project
  display_name = "${var.name}: ${each.key}"
  severity     = each.value.severity
  combiner     = "OR"

  conditions {
    display_name = each.key
    condition_threshold {
      filter             = each.value.filter
      denominator_filter = try(each.value.share_of, null)
      comparison         = "COMPARISON_GT"
      threshold_value    = each.value.threshold
      duration           = "${each.value.minutes * 60}s"
      aggregations {
        alignment_period     = "${try(each.value.window_seconds, 300)}s"
        per_series_aligner   = each.value.aligner
        cross_series_reducer = each.value.reducer
        group_by_fields      = try(each.value.by, null)
      }
      dynamic "denominator_aggregations" {
        for_each = can(each.value.share_of) ? [each.value] : []
        iterator = alert
        content {
          alignment_period     = "${alert.value.window_seconds}s"
          per_series_aligner   = alert.value.aligner
          cross_series_reducer = alert.value.reducer
          group_by_fields      = alert.value.by
        }
      }
    }
  }

  # By default an incident stays open for a week, and hides the next one.
  alert_strategy {
    auto_close = "1800s"
  }

  documentation {
    mime_type = "text/markdown"
    content   = "${each.value.what}\n\nWhat to do: ${var.runbook_url}#${each.key}"
  }

  notification_channels = (
    each.key == "dead-letter-backlog" && local.dead_letter_project != var.project
    ? var.dead_letter_notification_channels
    : var.notification_channels
  )

  depends_on = [google_project_service.api]
}

resource "google_monitoring_alert_policy" "log" {
  for_each = var.alerts ? merge(local.log_alerts, local.timer_log_alerts) : {}

  project      = var.project
  display_name = "${var.name}: ${each.key}"
  severity     = each.value.severity
  combiner     = "OR"

  conditions {
    display_name = each.key
    condition_matched_log {
      filter = "resource.type = \"cloud_run_revision\" AND resource.labels.service_name = \"${var.name}\" AND ${each.value.filter}"
      # Not the key or the message id: each new value of a label sends another notification.
      label_extractors = {
        consumer = "EXTRACT(jsonPayload.consumer)"
        event    = "EXTRACT(jsonPayload.event)"
      }
    }
  }

  alert_strategy {
    auto_close = "86400s"
    # If there is one such line, there may be thousands.
    notification_rate_limit {
      period = "3600s"
    }
  }

  documentation {
    mime_type = "text/markdown"
    content   = "${each.value.what}\n\nWhat to do: ${var.runbook_url}#${each.key}"
  }

  notification_channels = var.notification_channels

  depends_on = [google_project_service.api]
}
