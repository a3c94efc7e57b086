# The push subscription, and the numbers that it shares with the service.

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

run "wrapped_by_default_with_all_that_a_push_needs" {
  command = plan
  variables {
    path = "/orders"
  }

  assert {
    condition     = google_pubsub_subscription.push["orders"].topic == google_pubsub_topic.this["orders"].id
    error_message = "it is on the topic"
  }
  assert {
    condition     = google_pubsub_subscription.push["orders"].push_config[0].push_endpoint == "${google_cloud_run_v2_service.this.uri}/orders"
    error_message = "it pushes to the service's own address"
  }
  assert {
    condition     = length(google_pubsub_subscription.push["orders"].push_config[0].no_wrapper) == 0
    error_message = "the payload is wrapped"
  }
  assert {
    condition     = google_pubsub_subscription.push["orders"].expiration_policy[0].ttl == ""
    error_message = "the subscription never expires"
  }
  assert {
    condition     = google_pubsub_subscription.push["orders"].dead_letter_policy[0].dead_letter_topic == google_pubsub_topic.dead_letter.id
    error_message = "dead letters go to the dead-letter topic"
  }
  assert {
    condition     = google_pubsub_subscription.push["orders"].push_config[0].oidc_token[0].service_account_email == google_service_account.push.email
    error_message = "the token names the push account"
  }
  assert {
    condition     = length(google_eventarc_trigger.this) == 0
    error_message = "one trigger only"
  }
}

run "unwrapped_brings_the_metadata" {
  command = plan
  variables {
    payload = "unwrapped"
  }

  assert {
    condition     = google_pubsub_subscription.push["orders"].push_config[0].no_wrapper[0].write_metadata == true
    error_message = "without the metadata no message has an id"
  }
}

run "filter_and_ordering_are_passed_on" {
  command = plan
  variables {
    filter   = "attributes.kind = \"order\""
    ordering = true
  }

  assert {
    condition     = google_pubsub_subscription.push["orders"].filter == "attributes.kind = \"order\"" && google_pubsub_subscription.push["orders"].enable_message_ordering
    error_message = "filter and ordering"
  }
}

run "an_existing_topic_is_used" {
  command = plan
  variables {
    topic = "projects/elsewhere/topics/orders"
  }

  assert {
    condition     = length(google_pubsub_topic.this) == 0 && google_pubsub_subscription.push["orders"].topic == "projects/elsewhere/topics/orders"
    error_message = "no topic is made"
  }
}

run "each_route_has_a_topic_and_a_subscription" {
  command = plan
  variables {
    routes = { new = "/orders", status = "/status" }
  }

  assert {
    condition = { for name, push in google_pubsub_subscription.push : push.name => push.push_config[0].push_endpoint } == {
      orders-new-push    = "${google_cloud_run_v2_service.this.uri}/orders"
      orders-status-push = "${google_cloud_run_v2_service.this.uri}/status"
    }
    error_message = "each subscription pushes to its path"
  }
  assert {
    condition     = keys(google_pubsub_topic.this) == ["orders-new", "orders-status"] && join(" ", keys(output.topics)) == "new status"
    error_message = "each route has a topic"
  }
  assert {
    condition     = strcontains(google_monitoring_alert_policy.metric["push-refused"].conditions[0].condition_threshold[0].filter, "one_of(\"orders-new-push\", \"orders-status-push\")")
    error_message = "the alerts look at both"
  }
}

run "path_and_routes_exclude_each_other" {
  command = plan
  variables {
    path   = "/orders"
    routes = { status = "/status" }
  }
  expect_failures = [var.routes]
}

run "the_sizing_reaches_service_and_subscription" {
  command = plan
  variables {
    request_timeout_seconds = 510
    sizing = {
      lease_seconds         = 31
      time_limit_seconds    = 501
      ttl_seconds           = 800000
      ack_deadline_seconds  = 520
      min_backoff_seconds   = 11
      max_backoff_seconds   = 590
      max_delivery_attempts = 33
      retention_seconds     = 700000
    }
  }

  assert {
    condition = tomap({ for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.name => env.value if endswith(env.name, "_SECONDS") || endswith(env.name, "_ATTEMPTS") }) == tomap({
      PUSHONCE_LEASE_SECONDS         = "31"
      PUSHONCE_TIME_LIMIT_SECONDS    = "501"
      PUSHONCE_TTL_SECONDS           = "800000"
      PUSHONCE_ACK_DEADLINE_SECONDS  = "520"
      PUSHONCE_MIN_BACKOFF_SECONDS   = "11"
      PUSHONCE_MAX_BACKOFF_SECONDS   = "590"
      PUSHONCE_MAX_DELIVERY_ATTEMPTS = "33"
      PUSHONCE_RETENTION_SECONDS     = "700000"
    })
    error_message = "the numbers of the service's environment"
  }
  assert {
    condition = [
      google_cloud_run_v2_service.this.template[0].timeout,
      tostring(google_pubsub_subscription.push["orders"].ack_deadline_seconds),
      google_pubsub_subscription.push["orders"].retry_policy[0].minimum_backoff,
      google_pubsub_subscription.push["orders"].retry_policy[0].maximum_backoff,
      tostring(google_pubsub_subscription.push["orders"].dead_letter_policy[0].max_delivery_attempts),
      google_pubsub_subscription.push["orders"].message_retention_duration,
    ] == ["510s", "520", "11s", "590s", "33", "700000s"]
    error_message = "the numbers of the subscription"
  }
}

run "too_few_attempts_are_a_warning" {
  command = plan
  variables {
    sizing = { max_delivery_attempts = 5 }
  }
  expect_failures = [check.backoff]
}

run "a_retention_that_the_attempts_outlast_is_refused" {
  command = plan
  variables {
    sizing = { retention_seconds = 7200, max_delivery_attempts = 26 }
  }
  expect_failures = [google_cloud_run_v2_service.this]
}

run "the_default_ttl_covers_the_retention" {
  command = plan
  variables {
    sizing = { retention_seconds = 2678400, max_delivery_attempts = 26 }
  }
  assert {
    condition     = tonumber(local.environment.PUSHONCE_TTL_SECONDS) == 2678400
    error_message = local.environment.PUSHONCE_TTL_SECONDS
  }
}

run "a_ttl_below_the_retention_is_warned_of" {
  command = plan
  variables {
    sizing = { ttl_seconds = 3600, max_delivery_attempts = 26 }
  }
  expect_failures = [check.sizing]
}
