# The service: CPU, memory, probes, ingress, environment.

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

run "defaults" {
  command = plan

  assert {
    condition     = google_cloud_run_v2_service.this.template[0].containers[0].resources[0].cpu_idle == true && google_cloud_run_v2_service.this.template[0].containers[0].resources[0].startup_cpu_boost == true
    error_message = "CPU while a request is active"
  }
  assert {
    condition     = tomap(google_cloud_run_v2_service.this.template[0].containers[0].resources[0].limits) == tomap({ cpu = "1", memory = "512Mi" })
    error_message = "memory for the layer's budget of 256 MiB"
  }
  assert {
    condition = (
      google_cloud_run_v2_service.this.template[0].containers[0].startup_probe[0].http_get[0].path == "/healthz?startup"
      && google_cloud_run_v2_service.this.template[0].containers[0].startup_probe[0].failure_threshold == 600
      && google_cloud_run_v2_service.this.template[0].containers[0].startup_probe[0].period_seconds == 1
      && google_cloud_run_v2_service.this.template[0].containers[0].liveness_probe[0].http_get[0].path == "/healthz"
    )
    error_message = "only the startup probe waits for the store, for as long as Cloud Run allows"
  }
  assert {
    condition     = google_cloud_run_v2_service.this.ingress == "INGRESS_TRAFFIC_ALL" && google_cloud_run_v2_service.this.deletion_protection == true
    error_message = "reachable, and protected"
  }
  assert {
    condition = (
      google_cloud_run_v2_service.this.template[0].max_instance_request_concurrency == 40
      && google_cloud_run_v2_service.this.template[0].scaling[0].min_instance_count == 0
      && google_cloud_run_v2_service.this.template[0].scaling[0].max_instance_count == 20
    )
    error_message = "concurrency and instances"
  }
  assert {
    condition     = alltrue([for api in google_project_service.api : api.disable_on_destroy == false]) && contains(keys(google_project_service.api), "run")
    error_message = "APIs outlive the module"
  }
}

run "detached_work_keeps_the_cpu" {
  command = plan
  variables {
    detached_work = true
    min_instances = 1
  }

  assert {
    condition     = google_cloud_run_v2_service.this.template[0].containers[0].resources[0].cpu_idle == false
    error_message = "CPU must always be on"
  }
}

run "without_an_image_the_service_keeps_its_own" {
  command = plan
  variables {
    image = null
  }

  override_data {
    target = data.google_cloud_run_v2_service.running
    values = {
      template = [{ containers = [{ image = "rolled/out@sha256:11" }] }]
    }
  }

  assert {
    condition     = google_cloud_run_v2_service.this.template[0].containers[0].image == "rolled/out@sha256:11"
    error_message = "the image that the service already runs"
  }
}

run "internal" {
  command = plan
  variables {
    ingress = "internal"
    network = { network = "default", subnetwork = "default" }
  }

  assert {
    condition     = google_cloud_run_v2_service.this.ingress == "INGRESS_TRAFFIC_INTERNAL_ONLY" && google_cloud_run_v2_service.this.template[0].vpc_access[0].network_interfaces[0].network == "default"
    error_message = "internal ingress, and a way into the network"
  }
}

run "less_memory_than_the_budget_needs_is_refused" {
  command = plan
  variables {
    memory_mib = 256
  }
  expect_failures = [var.memory_mib]
}

run "a_lower_body_budget_needs_less_memory" {
  command = plan
  variables {
    memory_mib      = 256
    body_budget_mib = 128
  }

  assert {
    condition     = google_cloud_run_v2_service.this.template[0].containers[0].resources[0].limits.memory == "256Mi"
    error_message = "memory"
  }
}

run "always_on_cpu_needs_512_mib" {
  command = plan
  variables {
    memory_mib      = 256
    body_budget_mib = 128
    detached_work   = true
    min_instances   = 1
  }
  expect_failures = [var.memory_mib]
}

run "environment_cannot_override_the_sizing" {
  command = plan
  variables {
    environment = { PUSHONCE_LEASE_SECONDS = "60" }
  }
  expect_failures = [google_cloud_run_v2_service.this]
}

run "a_prefixed_name_cannot_override_the_auth_mode" {
  command = plan
  variables {
    environment = { PUSHONCE_PUSH_AUTH = "none" }
  }
  expect_failures = [google_cloud_run_v2_service.this]
}

run "a_service_in_any_language_starts_before_its_proxy" {
  command = plan
  variables {
    sidecar      = true
    proxy_image  = "europe-west1-docker.pkg.dev/shop-prod/images/pushonce@sha256:00"
    proxy_routes = "[[route]]"
    environment  = { STRIPE_SECRET = "from-a-test" }
  }

  assert {
    condition = (
      google_cloud_run_v2_service.this.template[0].containers[0].image == var.proxy_image
      && google_cloud_run_v2_service.this.template[0].containers[0].depends_on == tolist(["service"])
      && google_cloud_run_v2_service.this.template[0].containers[1].name == "service"
      && google_cloud_run_v2_service.this.template[0].containers[1].image == var.image
    )
    error_message = "the proxy waits for the service"
  }
  assert {
    condition = (
      length(google_cloud_run_v2_service.this.template[0].containers[1].ports) == 0
      && google_cloud_run_v2_service.this.template[0].containers[1].startup_probe[0].tcp_socket[0].port == 3000
      && { for env in google_cloud_run_v2_service.this.template[0].containers[1].env : env.name => env.value } == { PORT = "3000", STRIPE_SECRET = "from-a-test" }
    )
    error_message = "only the proxy can be reached from outside, and only it has pushonce's settings"
  }
  assert {
    condition     = contains([for env in google_cloud_run_v2_service.this.template[0].containers[0].env : "${env.name}=${env.value}"], "PUSHONCE_TO=http://127.0.0.1:3000")
    error_message = "the proxy calls the service"
  }
}

run "a_sidecar_needs_its_image" {
  command = plan
  variables {
    sidecar = true
  }
  expect_failures = [var.sidecar]
}

run "redeploy_probe_path_and_service_limit_are_applied" {
  command = plan
  variables {
    redeploy              = 2
    startup_probe_path    = "/ready"
    service_max_instances = 10
  }

  assert {
    condition = (
      google_cloud_run_v2_service.this.template[0].labels.redeploy == "2"
      && google_cloud_run_v2_service.this.template[0].containers[0].startup_probe[0].http_get[0].path == "/ready"
      && terraform_data.service_max_instances[0].triggers_replace == [10]
    )
    error_message = "each input reaches the service"
  }
}
