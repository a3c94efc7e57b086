# The proxy, as `pushonce run` and as a sidecar.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  project      = "shop-prod"
  region       = "europe-west1"
  image        = "europe-west1-docker.pkg.dev/shop-prod/images/orders@sha256:00"
  name         = "orders"
  pushonce_run = true

  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

run "run_is_one_container_with_the_settings_of_the_proxy" {
  command = plan
  variables {
    environment = { TTL_SECONDS = "5" }
  }

  assert {
    condition     = one(google_cloud_run_v2_service.this.template[0].containers).image == var.image
    error_message = "one container"
  }
  assert {
    condition = length(setsubtract([
      "PUSHONCE_STORE=datastore://shop-prod/orders-keys",
      "PUSHONCE_PUSH_AUTH=platform",
      "PUSHONCE_PUSH_AUDIENCE=${output.audience}",
      "PUSHONCE_PUSH_SERVICE_ACCOUNT=${output.push_service_account}",
      "PUSHONCE_TTL_SECONDS=604800",
      "TTL_SECONDS=5",
    ], [for env in google_cloud_run_v2_service.this.template[0].containers[0].env : "${env.name}=${env.value}"])) == 0
    error_message = "the store, auth and sizing, and the service's own variable"
  }
  assert {
    condition     = length(setintersection(["PUSHONCE_TO", "PUSHONCE_ROUTES", "PORT", "LEASE_SECONDS"], google_cloud_run_v2_service.this.template[0].containers[0].env[*].name)) == 0
    error_message = "the image's routes apply, and the service inherits no unprefixed setting"
  }
  assert {
    condition = (
      google_cloud_run_v2_service.this.template[0].containers[0].startup_probe[0].http_get[0].path == "/healthz?startup"
      && google_cloud_run_v2_service.this.template[0].containers[0].liveness_probe[0].http_get[0].path == "/livez"
    )
    error_message = "a busy service isn't restarted"
  }
}

run "routes_match_by_pattern_and_get_their_grants" {
  command = plan
  variables {
    routes         = { hook = "/hooks/acme/", file = "/files/a/b", query = "/v1.0?token=a%20b", root = "/", encoded = "/caf%C3%A9" }
    receiver       = true
    publish_topics = ["projects/shop-prod/topics/orders-hook", "projects/audit/topics/rejected"]
    proxy_routes   = <<-TOML
      # [[route]]
      [[route]]
      path = "/hooks/{tenant}" # a comment
      # sender = "stripe"
      dead-letters = "projects/audit/topics/rejected"
      [[ route ]]
        "path"='/files/{*rest}'
      [[route]]
      path = "/v1.0"
      sender = "pubsub"
      [[route]]
      consumer = "root"
      [[route]]
      path = "/café"
      [[route]]
      path = "/github"
      sender = "github"
      enqueue = "projects/shop-prod/topics/orders-hook"
      [[route]]
      path = "/dead-letters"
      receive-dead-letters = true
    TOML
  }

  assert {
    condition     = { for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.name => env.value }.PUSHONCE_ROUTES == var.proxy_routes
    error_message = "the proxy gets the routes"
  }
  assert {
    condition = [for grant in google_pubsub_topic_iam_member.service_publisher : "${grant.project} ${grant.topic} ${grant.role} ${grant.member}"] == [
      for topic in ["audit rejected", "shop-prod orders-hook"] : "${topic} roles/pubsub.publisher serviceAccount:${output.run_service_account}"
    ]
    error_message = "the service may publish to each topic"
  }
  assert {
    condition     = length(setsubtract(var.publish_topics, keys(terraform_data.grant_wait))) == 0
    error_message = "the revision waits for the grants"
  }
}

run "a_path_without_a_route_warns" {
  command = plan
  variables {
    routes       = { deep = "/hooks/a/b", dot = "/v1x0", good = "/hooks/a", root = "/", webhook = "/stripe" }
    proxy_routes = "\ufeff[[route]]\r\npath = ['/old/{tenant}',\r\n '/hooks/{tenant}']\r\n[[route]]\r\npath = '/v1.0'\r\n[[route]]\r\npath = '/stripe'\r\nsender = 'stripe'"
  }
  expect_failures = [check.proxy_paths]

  assert {
    condition     = join(" ", local.unrouted_paths) == "/hooks/a/b /v1x0 / /stripe"
    error_message = "the warning names each path"
  }
}

run "a_pattern_as_the_path_warns" {
  command = plan
  variables {
    path = "/hooks/{tenant}"
  }
  expect_failures = [check.proxy_paths]
}

run "webhooks_alone_need_no_push_route" {
  command = plan
  variables {
    proxy_routes = "[[route]]\npath = '/stripe'\nsender = 'stripe'"
  }
}

run "inline_tables_are_not_checked" {
  command = plan
  variables {
    path         = "/orders"
    receiver     = true
    proxy_routes = "route = [{ path = '/orders', consumer = 'orders' }, { path = '/dead-letters', receive-dead-letters = true }]"
  }
}

run "publishing_without_a_grant_warns" {
  command = plan
  variables {
    proxy_routes = "[[route]]\ndead-letters = 'projects/p/topics/a'\n[[route]]\npath = '/github'\nsender = 'github'\nenqueue = 'projects/p/topics/b'\n[[route]]\npath = '/c'\npublish = [\n'c=projects/p/topics/c', \"d = projects/p/topics/d\",\n# 'e=projects/p/topics/e'\n]"
  }
  expect_failures = [check.publish_topics]

  assert {
    condition     = join(" ", local.route_topics) == "projects/p/topics/a projects/p/topics/b projects/p/topics/c projects/p/topics/d"
    error_message = "the warning names each topic"
  }
}

run "the_caller_may_grant_publishing" {
  command = plan
  variables {
    proxy_routes   = "[[route]]\ndead-letters = 'projects/p/topics/a'"
    publish_topics = []
  }
}

run "a_topic_needs_its_full_name" {
  command = plan
  variables {
    publish_topics = ["orders"]
  }
  expect_failures = [var.publish_topics]
}

run "a_receiver_needs_its_route" {
  command = plan
  variables {
    receiver     = true
    proxy_routes = "[[route]]"
  }
  expect_failures = [var.receiver]
}

run "a_receiver_at_another_path_warns" {
  command = plan
  variables {
    receiver     = true
    proxy_routes = "[[route]]\npath = '/dead'\nreceive-dead-letters = true"
  }
  expect_failures = [check.proxy_receiver]
}

run "a_secret_cannot_replace_the_routes" {
  command = plan
  variables {
    proxy_routes       = "[[route]]"
    secret_environment = { PUSHONCE_ROUTES = { secret = "projects/shop-prod/secrets/routes" } }
  }
  expect_failures = [google_cloud_run_v2_service.this]
}

run "too_little_memory_and_a_probe_of_the_service_warn" {
  command = plan
  variables {
    memory_mib         = 256
    body_budget_mib    = 128
    startup_probe_path = "/ready"
  }
  expect_failures = [check.proxy_memory, check.proxy_startup_probe]
}

run "the_plain_startup_path_does_not_warn" {
  command = plan
  variables {
    startup_probe_path = "/healthz/startup"
  }
}

run "routes_need_a_proxy" {
  command = plan
  variables {
    pushonce_run = false
    proxy_routes = "[[route]]"
  }
  expect_failures = [var.sidecar]
}

run "run_and_sidecar_exclude_each_other" {
  command = plan
  variables {
    sidecar      = true
    proxy_image  = "images/proxy"
    proxy_routes = "[[route]]"
  }
  expect_failures = [var.sidecar]
}

run "a_sidecar_takes_options_and_dead_letters" {
  command = plan
  variables {
    pushonce_run = false
    sidecar      = true
    receiver     = true
    proxy_image  = "images/proxy"
    proxy_routes = "[[route]]\n[[route]]\npath = '/dead-letters'\nreceive-dead-letters = true"
    environment  = { PUSHONCE_HEALTH_PATH = "/ready", PUSHONCE_PASS_THROUGH = "1", PUSHONCE_ROUTES_ONLY = "0" }
  }

  assert {
    condition     = { for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.name => env.value if contains(keys(var.environment), env.name) } == { for name, value in var.environment : name => value }
    error_message = "the proxy gets its options"
  }
  assert {
    condition = (
      length(google_cloud_run_v2_service.this.template[0].containers[1].startup_probe[0].http_get) == 0
      && length(google_cloud_run_v2_service.this.template[0].containers[1].liveness_probe) == 0
      && google_cloud_run_v2_service.this.template[0].containers[0].liveness_probe[0].http_get[0].path == "/livez"
    )
    error_message = "no probe sends the service a request"
  }
}

run "routes_may_be_sensitive" {
  command = plan
  variables {
    path         = "/orders"
    proxy_routes = sensitive("[[route]]\npath = '/orders'")
  }
}

run "the_sidecar_has_its_own_cpu_and_memory" {
  command = plan
  variables {
    pushonce_run     = false
    sidecar          = true
    proxy_image      = "europe-west1-docker.pkg.dev/shop-prod/images/pushonce@sha256:00"
    proxy_routes     = "[[route]]\nconsumer = \"orders\""
    cpu              = 4
    memory_mib       = 4096
    proxy_cpu        = 0.5
    proxy_memory_mib = 512
  }

  assert {
    condition = [
      for container in google_cloud_run_v2_service.this.template[0].containers :
      "${container.name} ${container.resources[0].limits.cpu} ${container.resources[0].limits.memory}"
    ] == ["proxy 0.5 512Mi", "service 4 4096Mi"]
    error_message = "each container has its own limits"
  }
}

run "a_sidecar_may_have_six_cpus" {
  command = plan
  variables {
    pushonce_run     = false
    sidecar          = true
    proxy_image      = "europe-west1-docker.pkg.dev/shop-prod/images/pushonce@sha256:00"
    proxy_routes     = "[[route]]\nconsumer = \"orders\""
    proxy_cpu        = 6
    proxy_memory_mib = 4096
  }

  assert {
    condition     = google_cloud_run_v2_service.this.template[0].containers[0].resources[0].limits.cpu == "6"
    error_message = "Cloud Run accepts 6, which is no power of two"
  }
}

run "a_sidecar_may_not_have_three_cpus" {
  command = plan
  variables {
    pushonce_run     = false
    sidecar          = true
    proxy_image      = "europe-west1-docker.pkg.dev/shop-prod/images/pushonce@sha256:00"
    proxy_routes     = "[[route]]\nconsumer = \"orders\""
    proxy_cpu        = 3
    proxy_memory_mib = 4096
  }
  expect_failures = [var.proxy_cpu]
}

run "a_sidecar_may_not_have_ten_cpus" {
  command = plan
  variables {
    pushonce_run     = false
    sidecar          = true
    proxy_image      = "europe-west1-docker.pkg.dev/shop-prod/images/pushonce@sha256:00"
    proxy_routes     = "[[route]]\nconsumer = \"orders\""
    proxy_cpu        = 10
    proxy_memory_mib = 4096
  }
  expect_failures = [var.proxy_cpu]
}

run "only_a_sidecar_has_its_own_cpu_and_memory" {
  command = plan
  variables {
    proxy_cpu        = 1
    proxy_memory_mib = 512
  }
  expect_failures = [var.proxy_cpu, var.proxy_memory_mib]
}
