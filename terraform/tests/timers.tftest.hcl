# The queue of the timers.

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

run "no_queue_unless_asked_for" {
  command = plan

  assert {
    condition     = length(google_cloud_tasks_queue.timers) == 0 && !contains(keys(google_project_service.api), "cloudtasks") && !contains(keys(local.environment), "PUSHONCE_TIMER_QUEUE")
    error_message = "timers are opt-in"
  }
}

run "one_input_makes_the_queue_its_grants_its_alert_and_the_variables" {
  command = plan
  variables {
    timers = {}
  }

  assert {
    condition = (
      google_cloud_tasks_queue.timers[0].retry_config[0].max_attempts == -1
      && google_cloud_tasks_queue.timers[0].rate_limits[0].max_dispatches_per_second == 100
      && google_cloud_tasks_queue.timers[0].rate_limits[0].max_concurrent_dispatches == 400
      && contains(keys(google_project_service.api), "cloudtasks")
    )
    error_message = "unlimited attempts, and wakes for half of the request slots"
  }
  assert {
    condition = (
      google_cloud_tasks_queue_iam_member.enqueuer[0].role == "roles/cloudtasks.enqueuer"
      && google_cloud_tasks_queue_iam_member.enqueuer[0].member == "serviceAccount:orders-run@shop-prod.iam.gserviceaccount.com"
      && google_service_account_iam_member.timer_account_user[0].role == "roles/iam.serviceAccountUser"
      && google_service_account_iam_member.timer_account_user[0].service_account_id == google_service_account.push.name
      && google_service_account_iam_member.timer_account_user[0].member == "serviceAccount:orders-run@shop-prod.iam.gserviceaccount.com"
    )
    error_message = "the service may create tasks with the push account's token"
  }
  assert {
    condition = (
      google_service_account_iam_member.timer_agent_user[0].role == "roles/iam.serviceAccountUser"
      && google_service_account_iam_member.timer_agent_user[0].service_account_id == google_service_account.push.name
      && google_service_account_iam_member.timer_agent_user[0].member == "serviceAccount:service-123456789012@gcp-sa-cloudtasks.iam.gserviceaccount.com"
    )
    error_message = "the agent of Cloud Tasks may act as the push account"
  }
  assert {
    condition     = strcontains(google_monitoring_alert_policy.log["not-deferred"].conditions[0].condition_matched_log[0].filter, "event = \"not-deferred\"") && strcontains(file("../docs/runbook.md"), "## Not deferred")
    error_message = "an event without a task has an alert, and a heading in the runbook"
  }
  assert {
    condition = { for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.name => env.value if can(regex("TIMER|SERVICE_URL", env.name)) } == {
      PUSHONCE_SERVICE_URL           = "https://orders-123456789012.europe-west1.run.app"
      PUSHONCE_TIMER_QUEUE           = "projects/shop-prod/locations/europe-west1/queues/orders-timers"
      PUSHONCE_TIMER_SERVICE_ACCOUNT = "orders-push@shop-prod.iam.gserviceaccount.com"
    }
    error_message = "the service must find the queue and its own URL"
  }
  assert {
    condition     = strcontains(google_monitoring_alert_policy.metric["wakes-failing"].conditions[0].condition_threshold[0].filter, "queue_id = \"orders-timers\"") && strcontains(file("../docs/runbook.md"), "## Wakes failing")
    error_message = "the alert watches this queue, and has a heading in the runbook"
  }
}

run "a_rate_that_cloud_tasks_would_reject" {
  command = plan
  variables {
    timers = { wakes_per_second = 501 }
  }
  expect_failures = [var.timers]
}

run "a_deferred_route_without_a_queue" {
  command = plan
  variables {
    pushonce_run = true
    proxy_routes = "[[route]]\nconsumer = \"orders\"\ndeferred = true\n"
  }
  expect_failures = [check.proxy_timers]
}

run "a_consumer_gets_its_own_queue_in_the_chosen_region" {
  command = plan
  variables {
    region = "europe-west4"
    timers = {
      region     = "europe-west1"
      queue_name = "wakes"
      consumers  = { builds = { concurrency = 3 }, "crm.sync" = { wakes_per_second = 0.5 } }
    }
  }

  assert {
    condition = { for consumer, queue in google_cloud_tasks_queue.consumer : consumer => join(" ", [
      queue.location, queue.rate_limits[0].max_dispatches_per_second, queue.rate_limits[0].max_concurrent_dispatches, queue.retry_config[0].max_attempts,
    ]) } == { builds = "europe-west1 100 3 -1", "crm.sync" = "europe-west1 0.5 198 -1" }
    error_message = "each has its limits, and unlimited attempts"
  }
  assert {
    condition = (
      local.environment.PUSHONCE_TIMER_QUEUE == "projects/shop-prod/locations/europe-west1/queues/wakes"
      && can(regex("^builds=projects/shop-prod/locations/europe-west1/queues/wakes-builds,crm.sync=[a-z0-9/-]+/wakes-crm-sync-[0-9a-f]{8}$", local.environment.PUSHONCE_ROUTE_QUEUES))
      && local.environment.PUSHONCE_SERVICE_URL == "https://orders-123456789012.europe-west4.run.app"
    )
    error_message = "the service must find each queue, and stays in its own region"
  }
  assert {
    condition = (
      google_cloud_tasks_queue_iam_member.consumer_enqueuer["builds"].name == "wakes-builds"
      && google_cloud_tasks_queue_iam_member.consumer_enqueuer["builds"].location == "europe-west1"
      && google_cloud_tasks_queue_iam_member.enqueuer[0].location == "europe-west1"
      && strcontains(google_monitoring_alert_policy.metric["wakes-failing"].conditions[0].condition_threshold[0].filter, "one_of(\"wakes\", \"wakes-builds\", ")
    )
    error_message = "the grants and the alert cover each queue"
  }
}

run "queues_share_half_of_a_lower_service_limit" {
  command = plan
  variables {
    service_max_instances = 3
    timers                = { consumers = { builds = {}, mail = {} } }
  }

  assert {
    condition     = [for queue in concat(google_cloud_tasks_queue.timers, values(google_cloud_tasks_queue.consumer)) : queue.rate_limits[0].max_concurrent_dispatches] == [20, 20, 20]
    error_message = "three queues share half of 3 times 40 slots"
  }
}

run "a_higher_service_limit_adds_no_slots_and_exactly_half_is_not_warned" {
  command = plan
  variables {
    service_max_instances = 100
    timers                = { consumers = { builds = { concurrency = 399 } } }
  }

  assert {
    condition     = [for queue in concat(google_cloud_tasks_queue.timers, values(google_cloud_tasks_queue.consumer)) : queue.rate_limits[0].max_concurrent_dispatches] == [1, 399]
    error_message = "the revision's limit applies"
  }
}

run "an_explicit_limit_is_kept_and_warned" {
  command = plan
  variables {
    timers = { consumers = { builds = { concurrency = 900 }, mail = {} } }
  }

  assert {
    condition     = [for queue in concat(google_cloud_tasks_queue.timers, values(google_cloud_tasks_queue.consumer)) : queue.rate_limits[0].max_concurrent_dispatches] == [1, 900, 1]
    error_message = "the limit is kept even above all slots, and each other queue gets one"
  }
  expect_failures = [check.timer_concurrency]
}

run "a_service_with_one_slot_gets_wakes_and_is_warned" {
  command = plan
  variables {
    concurrency   = 1
    max_instances = 1
    timers        = {}
  }

  assert {
    condition     = google_cloud_tasks_queue.timers[0].rate_limits[0].max_concurrent_dispatches == 1
    error_message = "Cloud Tasks would replace 0 with its default"
  }
  expect_failures = [check.timer_concurrency]
}

run "one_slot_without_timers_is_not_warned" {
  command = plan
  variables {
    concurrency   = 1
    max_instances = 1
  }

  assert {
    condition     = length(google_cloud_tasks_queue.timers) == 0
    error_message = "there is no queue"
  }
}

run "a_large_service_stays_within_the_limit_of_cloud_tasks" {
  command = plan
  variables {
    concurrency = 1000
    timers      = {}
  }

  assert {
    condition     = google_cloud_tasks_queue.timers[0].rate_limits[0].max_concurrent_dispatches == 5000
    error_message = "half would be 10000"
  }
}

run "limits_of_zero_mean_the_defaults_of_cloud_run" {
  command = plan
  variables {
    concurrency   = 0
    max_instances = 0
    timers        = {}
  }

  assert {
    condition     = google_cloud_tasks_queue.timers[0].rate_limits[0].max_concurrent_dispatches == 4000
    error_message = "half of 100 times 80 slots"
  }
}

run "a_region_that_may_lack_cloud_tasks" {
  command = plan
  variables {
    region = "europe-west4"
    timers = {}
  }
  expect_failures = [check.timer_region]
}

run "a_limit_that_cloud_tasks_would_reject" {
  command = plan
  variables {
    timers = { consumers = { builds = { concurrency = 0 } } }
  }
  expect_failures = [var.timers]
}

run "a_queue_for_a_mistyped_consumer_and_slack_without_an_instance" {
  command = plan
  variables {
    pushonce_run = true
    proxy_routes = "[[route]]\nconsumer = \"builds\"\nsender = \"slack\"\ndeferred = true\n"
    timers       = { consumers = { biulds = { concurrency = 1 } } }
  }
  expect_failures = [check.timer_consumers, check.slack_cold_start]
}
