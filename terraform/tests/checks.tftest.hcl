# The warnings of checks.tf.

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

run "a_live_grant_to_all_users_warns" {
  command = plan
  override_data {
    target = data.google_cloud_run_v2_service_iam_policy.live
    values = {
      policy_data = "{\"bindings\": [{\"role\": \"roles/run.invoker\", \"members\": [\"allUsers\"]}]}"
    }
  }
  expect_failures = [check.no_public_invoker]
}

run "a_live_grant_to_all_authenticated_users_warns" {
  command = plan
  override_data {
    target = data.google_cloud_run_v2_service_iam_policy.live
    values = {
      policy_data = "{\"bindings\": [{\"role\": \"roles/run.invoker\", \"members\": [\"allAuthenticatedUsers\"]}]}"
    }
  }
  expect_failures = [check.no_public_invoker]
}

run "a_named_invoker_does_not_warn" {
  command = plan
  override_data {
    target = data.google_cloud_run_v2_service_iam_policy.live
    values = {
      policy_data = "{\"bindings\": [{\"role\": \"roles/run.invoker\", \"members\": [\"user:a@example.com\"]}]}"
    }
  }
}

run "a_public_grant_does_not_warn_under_verify" {
  command = plan
  variables {
    auth = "verify"
  }
  override_data {
    target = data.google_cloud_run_v2_service_iam_policy.live
    values = {
      policy_data = "{\"bindings\": [{\"role\": \"roles/run.invoker\", \"members\": [\"allUsers\"]}]}"
    }
  }
}

run "detached_work_without_a_minimum_warns" {
  command = plan
  variables {
    detached_work = true
  }
  expect_failures = [check.detached_work]
}

run "the_defaults_outlast_a_night_without_a_warning" {
  command = plan

  assert {
    condition     = local.sizing == { lease_seconds = 30, time_limit_seconds = 540, ttl_seconds = 604800, ack_deadline_seconds = 600, min_backoff_seconds = 10, max_backoff_seconds = 600, max_delivery_attempts = 100, retention_seconds = 604800 }
    error_message = jsonencode(local.sizing)
  }
  assert {
    condition     = local.metric_alerts.backlog-too-old.threshold + 60 * local.metric_alerts.backlog-too-old.minutes < 3600
    error_message = "one message that has failed for an hour must fire an alert, however many others succeed"
  }
}

run "the_defaults_follow_the_request_timeout_and_the_retention" {
  command = plan
  variables {
    sizing                  = { retention_seconds = 86400 }
    request_timeout_seconds = 60
  }

  assert {
    condition     = local.sizing.time_limit_seconds == 54 && local.sizing.max_delivery_attempts == 72
    error_message = jsonencode(local.sizing)
  }
}

run "alerts_must_reach_someone" {
  command = plan
  variables {
    notification_channels = []
  }
  expect_failures = [var.notification_channels]
}

run "too_few_attempts_for_the_real_backoff_warn" {
  command = plan
  variables {
    sizing = { max_delivery_attempts = 12 }
  }
  expect_failures = [check.backoff]
}

run "attempts_that_outlast_a_held_key_do_not_warn" {
  command = plan
  variables {
    sizing = { time_limit_seconds = 540, max_delivery_attempts = 15 }
  }
}

run "a_time_limit_equal_to_the_request_timeout_warns" {
  command = plan
  variables {
    sizing = { time_limit_seconds = 570 }
  }
  expect_failures = [check.time_limit]
}

run "detached_work_may_outlast_its_request" {
  command = plan
  variables {
    sizing        = { max_delivery_attempts = 26 }
    detached_work = true
    min_instances = 1
  }
}

run "a_handler_that_can_outlast_the_ack_deadline_warns" {
  command = plan
  variables {
    sizing                  = { time_limit_seconds = 900 }
    request_timeout_seconds = 960
  }
  expect_failures = [check.ack_deadline]
}

run "a_long_request_timeout_alone_does_not_warn" {
  command = plan
  variables {
    request_timeout_seconds = 960
  }
}

run "a_deferred_handler_may_outlast_the_ack_deadline" {
  command = plan
  variables {
    timers                  = {}
    sizing                  = { time_limit_seconds = 1200, max_delivery_attempts = 26 }
    request_timeout_seconds = 1260
  }
}

run "a_handler_that_can_outlast_a_wake_warns" {
  command = plan
  variables {
    timers                  = {}
    sizing                  = { time_limit_seconds = 3000, max_delivery_attempts = 30 }
    request_timeout_seconds = 3060
  }
  expect_failures = [check.wake_deadline]
}

run "three_cpus_warn" {
  command = plan
  variables {
    cpu = 3
  }
  expect_failures = [check.cpu]
}

run "a_store_without_a_grant_warns" {
  command = plan
  variables {
    store = "gs://keys"
  }
  expect_failures = [check.store_access]
}

run "a_store_with_the_users_own_grant_does_not_warn" {
  command = plan
  variables {
    store              = "datastore://shop-prod"
    grant_store_access = false
  }

  assert {
    condition     = length(local.startup_grants) == 0 && length(terraform_data.grant_wait) == 0
    error_message = "nothing is granted or waited for"
  }
}

run "a_missing_eventarc_audience_warns" {
  command = plan
  variables {
    trigger = "eventarc"
  }
  override_data {
    target = data.google_pubsub_subscription.eventarc
    values = {
      push_config = [{ push_endpoint = "https://orders-abc-ew.a.run.app/orders?mode=x", oidc_token = [{ audience = "https://orders-abc-ew.a.run.app" }] }]
    }
  }

  assert {
    condition     = output.eventarc_audience == "https://orders-abc-ew.a.run.app"
    error_message = "the output has the audience to add"
  }
  expect_failures = [check.eventarc_audience]
}

run "the_service_url_covers_an_audience_with_the_path" {
  command = plan
  variables {
    trigger        = "eventarc"
    path           = "/orders"
    more_audiences = ["https://orders-abc-ew.a.run.app"]
  }
  override_data {
    target = data.google_pubsub_subscription.eventarc
    values = {
      push_config = [{ push_endpoint = "https://orders-abc-ew.a.run.app/orders?mode=x", oidc_token = [{ audience = "https://orders-abc-ew.a.run.app/orders" }] }]
    }
  }

  assert {
    condition     = one([for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.value if env.name == "PUSHONCE_PUSH_AUDIENCE"]) == "${output.audience},https://orders-abc-ew.a.run.app,https://orders-abc-ew.a.run.app/orders"
    error_message = "the service accepts both forms"
  }
}

run "an_empty_audience_means_the_endpoint" {
  command = plan
  variables {
    trigger        = "eventarc"
    path           = "/orders"
    more_audiences = ["https://orders-abc-ew.a.run.app"]
  }
  override_data {
    target = data.google_pubsub_subscription.eventarc
    values = {
      push_config = [{ push_endpoint = "https://orders-abc-ew.a.run.app/orders?mode=x", oidc_token = [{ audience = "" }] }]
    }
  }

  assert {
    condition     = output.eventarc_audience == "https://orders-abc-ew.a.run.app/orders?mode=x"
    error_message = "the audience is the endpoint"
  }
  expect_failures = [check.eventarc_audience]
}
