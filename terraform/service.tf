# The Cloud Run service.

# The service has an account of its own, because the default account may do nearly everything.
resource "google_service_account" "run" {
  project      = var.project
  account_id   = "${var.name}-run"
  display_name = "${var.name}: runs the service"

  depends_on = [google_project_service.api]
}

data "google_cloud_run_v2_service" "running" {
  count = var.image == null ? 1 : 0

  project  = var.project
  location = var.region
  name     = var.name
}

locals {
  service_path = "projects/${var.project}/locations/${var.region}/services/${var.name}"

  # Where a service behind the proxy listens.
  service_port = 3000
  image        = coalesce(var.image, one(data.google_cloud_run_v2_service.running[*].template[0].containers[0].image))

  # The longest startup probe that Cloud Run allows. It outlasts the five minutes for which Datastore caches a denial.
  startup_seconds = 600

  environment = merge({ for name, value in local.sizing : "PUSHONCE_${upper(name)}" => value }, local.timer_environment, {
    PUSHONCE_PUSH_AUTH            = var.auth
    PUSHONCE_PUSH_AUDIENCE        = join(",", local.audiences)
    PUSHONCE_PUSH_SERVICE_ACCOUNT = join(",", concat([google_service_account.push.email], var.more_push_accounts, local.console_callers))

    GOOGLE_CLOUD_PROJECT = var.project
    RUST_LOG             = var.log_filter
  })

  secret_conflicts = setintersection(keys(var.secret_environment), concat(
    keys(local.environment), keys(var.environment), ["PORT", "PUSHONCE_STORE"], keys(local.proxy_environment),
  ))
}

resource "google_cloud_run_v2_service" "this" {
  project             = var.project
  location            = var.region
  name                = var.name
  labels              = var.labels
  deletion_protection = var.deletion_protection

  ingress              = var.ingress == "all" ? "INGRESS_TRAFFIC_ALL" : "INGRESS_TRAFFIC_INTERNAL_ONLY"
  invoker_iam_disabled = var.public == "check-disabled"
  # Cloud Run accepts the service's own addresses without this.
  custom_audiences = concat([local.audience], [for audience in var.more_audiences : audience if !endswith(audience, ".run.app")])

  template {
    labels                           = var.redeploy == 0 ? null : { redeploy = tostring(var.redeploy) }
    service_account                  = google_service_account.run.email
    timeout                          = "${var.request_timeout_seconds}s"
    max_instance_request_concurrency = var.concurrency
    execution_environment            = "EXECUTION_ENVIRONMENT_${upper(var.execution_environment)}"

    scaling {
      min_instance_count = var.min_instances
      max_instance_count = var.max_instances
    }

    # With a sidecar, this is `pushonce proxy`.
    containers {
      name       = var.sidecar ? "proxy" : null
      image      = var.sidecar ? var.proxy_image : local.image
      depends_on = var.sidecar ? ["service"] : null

      ports {
        container_port = 8080
      }

      resources {
        limits = {
          cpu    = tostring(coalesce(var.proxy_cpu, var.cpu))
          memory = "${coalesce(var.proxy_memory_mib, var.memory_mib)}Mi"
        }
        # If this is missing beside `limits`, CPU is always on, and billed.
        cpu_idle          = !var.detached_work
        startup_cpu_boost = true
      }

      dynamic "env" {
        for_each = merge(
          local.environment,
          local.store == null ? {} : { PUSHONCE_STORE = local.store },
          local.proxy_environment,
          var.environment,
        )
        content {
          name  = env.key
          value = tostring(env.value)
        }
      }

      dynamic "env" {
        for_each = var.store_secret == null ? [] : [var.store_secret]
        content {
          name = "PUSHONCE_STORE"
          value_source {
            secret_key_ref {
              secret  = env.value
              version = var.store_secret_version
            }
          }
        }
      }

      dynamic "env" {
        for_each = var.secret_environment
        content {
          name = env.key
          value_source {
            secret_key_ref {
              secret  = env.value.secret
              version = env.value.version
            }
          }
        }
      }

      dynamic "volume_mounts" {
        for_each = local.volume_mounts
        content {
          name       = volume_mounts.value.name
          mount_path = volume_mounts.value.path
        }
      }

      # Passes once the store has responded. A longer period or an initial delay would slow every cold start.
      startup_probe {
        period_seconds    = 1
        timeout_seconds   = 1
        failure_threshold = local.startup_seconds
        http_get {
          path = var.startup_probe_path
        }
      }

      # It asks neither the store nor a service behind the proxy: an outage or much work must not restart all instances.
      liveness_probe {
        period_seconds    = 10
        timeout_seconds   = 5
        failure_threshold = 3
        http_get {
          path = local.has_proxy ? "/livez" : "/healthz"
        }
      }
    }

    dynamic "containers" {
      for_each = var.sidecar ? [local.service_port] : []
      content {
        name  = "service"
        image = local.image

        resources {
          limits = {
            cpu    = tostring(var.cpu)
            memory = "${var.memory_mib}Mi"
          }
          cpu_idle          = !var.detached_work
          startup_cpu_boost = true
        }

        dynamic "env" {
          for_each = merge(var.environment, { PORT = containers.value })
          content {
            name  = env.key
            value = tostring(env.value)
          }
        }

        dynamic "env" {
          for_each = var.secret_environment
          content {
            name = env.key
            value_source {
              secret_key_ref {
                secret  = env.value.secret
                version = env.value.version
              }
            }
          }
        }

        dynamic "volume_mounts" {
          for_each = local.volume_mounts
          content {
            name       = volume_mounts.value.name
            mount_path = volume_mounts.value.path
          }
        }

        # The proxy starts when this one succeeds. It only connects, because any request could run a catch-all handler.
        startup_probe {
          period_seconds    = 1
          timeout_seconds   = 1
          failure_threshold = local.startup_seconds
          tcp_socket {
            port = containers.value
          }
        }
      }
    }

    dynamic "volumes" {
      for_each = local.secret_volumes
      content {
        name = volumes.value.name
        secret {
          secret = volumes.value.secret
          items {
            path    = volumes.value.file
            version = volumes.value.version
          }
        }
      }
    }

    dynamic "volumes" {
      for_each = local.cloud_sql ? ["cloudsql"] : []
      content {
        name = volumes.value
        cloud_sql_instance {
          instances = var.cloud_sql_instances
        }
      }
    }

    dynamic "vpc_access" {
      for_each = var.network == null ? [] : [var.network]
      content {
        egress = "PRIVATE_RANGES_ONLY"
        network_interfaces {
          network    = vpc_access.value.network
          subnetwork = vpc_access.value.subnetwork
        }
      }
    }
  }

  lifecycle {
    # gcloud writes its own name there when it deploys. Cloud Run fills in the service-level `scaling`, which providers
    # before 7.13 would try to remove in every plan.
    ignore_changes = [client, client_version, scaling]

    precondition {
      condition     = length(setintersection(keys(var.environment), concat(keys(local.environment), ["PUSHONCE_STORE"]))) == 0
      error_message = "environment: the module sets ${join(", ", setintersection(keys(var.environment), concat(keys(local.environment), ["PUSHONCE_STORE"])))} itself."
    }
    precondition {
      condition     = length(local.secret_conflicts) == 0
      error_message = "secret_environment: ${join(", ", local.secret_conflicts)} is already set by the module or by environment. For the store's URL, use store_secret."
    }
    precondition {
      condition     = length(module.sizing.refused) == 0
      error_message = join("\n", concat(["The sizing is refused."], values(module.sizing.refused)))
    }
  }

  # A revision starts only if it may use its store and its secrets.
  depends_on = [
    google_project_service.api,
    google_firestore_database.keys,
    terraform_data.grant_wait,
  ]
}

# Remembers where the service is. Another project, region or name replaces the service, and Terraform would delete its
# grants before it fails on the deletion protection. This fails the plan instead.
resource "terraform_data" "location" {
  count = var.deletion_protection ? 1 : 0

  input = local.service_path

  lifecycle {
    ignore_changes = [input]

    postcondition {
      condition     = self.input == local.service_path
      error_message = "The service is ${self.input}, but these inputs would replace it with ${local.service_path}. Pass the project, region and name that you deployed with. A move loses the subscription's messages and the keys of a database that this module created: see docs/terraform.md#destroy."
    }
  }

  depends_on = [google_cloud_run_v2_service.this]
}

# gcloud sets it, because provider 6 has no such argument and rejects a module that names it.
resource "terraform_data" "service_max_instances" {
  count = var.service_max_instances == null ? 0 : 1

  triggers_replace = [var.service_max_instances]

  provisioner "local-exec" {
    command = "gcloud beta run services update ${google_cloud_run_v2_service.this.name} --max=${var.service_max_instances} --project=${var.project} --region=${var.region} --quiet"
  }

  lifecycle {
    # An update by provider 6 may reset it.
    replace_triggered_by = [google_cloud_run_v2_service.this]
  }
}
