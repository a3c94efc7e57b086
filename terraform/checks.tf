# Warnings about a deployment that applies but is unsafe or incomplete. Errors would also block a destroy.

locals {
  # Taken from the id, so that the policy is read after a new service is created, and otherwise during the plan.
  deployed_service = basename(google_cloud_run_v2_service.this.id)
}

data "google_cloud_run_v2_service_iam_policy" "live" {
  # Not by `auth`, which may be unknown during the plan.
  count = var.public == "all-users" ? 0 : 1

  project  = var.project
  location = var.region
  name     = local.deployed_service
}

locals {
  # A custom role may allow invoking too. An empty policy has no `bindings`.
  public_grants = flatten([
    for policy in data.google_cloud_run_v2_service_iam_policy.live : [
      for binding in try(jsondecode(policy.policy_data).bindings, []) : [
        for member in binding.members : "--member=${member} --role=${binding.role}"
        if contains(["allUsers", "allAuthenticatedUsers"], member) && binding.role != "roles/run.viewer"
      ]
    ]
  ])
}

check "no_public_invoker" {
  assert {
    condition = var.auth != "platform" || length(local.public_grants) == 0
    error_message = join("\n", concat(
      ["The service is public, and auth = platform accepts a token without a signature, so anybody can forge a push. Set auth = verify, or run:"],
      [for grant in local.public_grants : "gcloud run services remove-iam-policy-binding ${var.name} --project=${var.project} --region=${var.region} ${grant}"],
    ))
  }
}

locals {
  older_revisions = [
    for target in coalesce(google_cloud_run_v2_service.this.traffic, []) : target.revision
    if target.type == "TRAFFIC_TARGET_ALLOCATION_TYPE_REVISION" && target.percent != 0 && !endswith(google_cloud_run_v2_service.this.latest_created_revision, "/${target.revision}")
  ]
}

# In both cases the service has the configured image in its template, so the apply succeeds, but an older image serves.
check "serving" {
  assert {
    condition     = !contains(google_cloud_run_v2_service.this.terminal_condition[*].state, "CONDITION_FAILED")
    error_message = "The latest revision of ${var.name} has failed, so it doesn't serve. Fix the error in its log, and apply a new image. To try the same image again, add 1 to redeploy."
  }
  assert {
    condition     = length(local.older_revisions) == 0
    error_message = "The traffic of ${var.name} is pinned to ${join(", ", local.older_revisions)}, as after a rollback, so a new image doesn't get it. Once you have applied the image that should serve, run:\n  gcloud run services update-traffic ${var.name} --project=${var.project} --region=${var.region} --to-latest"
  }
}

check "detached_work" {
  assert {
    condition     = !var.detached_work || var.min_instances > 0
    error_message = "With min_instances = 0, Cloud Run stops an instance that has no request, even if a handler still runs, and the handler starts again. Set min_instances = 1, and run long work in slices or as a job: docs/slow-job.md#work-that-takes-long."
  }
}

locals {
  outlasts_request = !var.detached_work && local.sizing.time_limit_seconds >= var.request_timeout_seconds
  # A wake from Cloud Tasks has no ack deadline, and detached work may outlast its push.
  outlasts_push = var.timers == null && !var.detached_work && min(local.sizing.time_limit_seconds, var.request_timeout_seconds) > local.sizing.ack_deadline_seconds
}

check "time_limit" {
  assert {
    condition     = !local.outlasts_request
    error_message = "A handler may run for ${local.sizing.time_limit_seconds} s, but Cloud Run throttles its CPU when the request times out after ${var.request_timeout_seconds} s, unless detached_work = true (docs/cloud-run.md#cpu). The handler then loses its lease, and another instance may repeat its side effect. Remove sizing.time_limit_seconds, or lower it."
  }
}

check "ack_deadline" {
  assert {
    condition     = !local.outlasts_push
    error_message = "A handler may run for ${min(local.sizing.time_limit_seconds, var.request_timeout_seconds)} s, but Pub/Sub disconnects after its ack deadline of ${local.sizing.ack_deadline_seconds} s, whatever request_timeout_seconds is. Cloud Run may then throttle the handler's CPU, and another instance may repeat its side effect. If it needs that long, defer the route and set timers = {} (docs/slow-job.md#work-that-takes-long)."
  }
}

check "backoff" {
  assert {
    condition     = module.sizing.backoff_warning == null
    error_message = "${coalesce(module.sizing.backoff_warning, "-")} Remove sizing.max_delivery_attempts, or raise the retention or max_backoff_seconds (docs/cloud-run.md#delivery-attempts)."
  }
}

check "wake_deadline" {
  assert {
    condition     = var.timers == null || var.detached_work || local.sizing.time_limit_seconds <= 1800
    error_message = "A handler may run for ${local.sizing.time_limit_seconds} s, but Cloud Tasks disconnects from a wake after 1800 s. Cloud Run may then throttle the handler's CPU, and another instance may repeat its side effect. Lower sizing.time_limit_seconds to 1800, and split longer work: docs/slow-job.md#work-that-takes-long."
  }
}

check "cpu" {
  assert {
    condition     = (var.cpu >= 0.08 && var.cpu <= 1) || contains([2, 4, 6, 8], var.cpu)
    error_message = "cpu is ${var.cpu}, but Cloud Run documents only 0.08 to 1, and 2, 4, 6 or 8, so the apply may fail."
  }
}

check "store_access" {
  assert {
    # The prefixes are short, so that the result is known for a URL such as "redis://${host}" whose host isn't.
    condition     = var.store == null || var.grant_store_access != null ? true : !startswith(var.store, "data") && !startswith(var.store, "fire") && !startswith(var.store, "gs:")
    error_message = "The service needs a grant on its store to start. Set grant_store_access = true, or false if you grant it yourself."
  }
}

check "eventarc_audience" {
  assert {
    condition     = local.eventarc_audience == null ? true : contains(local.audiences, local.eventarc_audience)
    error_message = "The service rejects Eventarc's tokens. Add ${jsonencode(local.eventarc_audience)} to more_audiences, and apply again before you publish."
  }
}
