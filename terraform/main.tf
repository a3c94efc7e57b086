locals {
  # Pub/Sub disconnects at its ack deadline, and Cloud Tasks after 1800 s.
  longest_request = min(var.request_timeout_seconds, var.timers == null ? var.sizing.ack_deadline_seconds : 1830)
  derived_sizing = {
    time_limit_seconds    = var.detached_work ? 900 : max(1, local.longest_request - min(30, ceil(local.longest_request / 10)))
    ttl_seconds           = max(604800, var.sizing.retention_seconds)
    max_delivery_attempts = max(5, min(100, floor(var.sizing.retention_seconds / max(1, var.sizing.max_backoff_seconds + var.sizing.ack_deadline_seconds))))
  }
  sizing = { for name, value in var.sizing : name => value == null ? local.derived_sizing[name] : value }
}

module "sizing" {
  source = "./modules/sizing"
  sizing = local.sizing
}

check "sizing" {
  assert {
    condition     = length(module.sizing.warned) == 0
    error_message = join("\n", values(module.sizing.warned))
  }
}

# Pub/Sub's service agent is named by the project's number.
data "google_project" "this" {
  project_id = var.project
}

locals {
  # Not the service's URL: that is known only after the service is made, and the service needs the audience in its
  # environment.
  audience = coalesce(var.audience, "https://${var.name}.${var.region}.${replace(var.project, ":", ".")}.internal")

  # Eventarc's audience is the service's URL, with or without the path.
  audiences = distinct(concat([local.audience], var.more_audiences, [
    for audience in var.more_audiences : "${audience}${values(local.routes)[0]}" if local.eventarc && endswith(audience, ".run.app")
  ]))

  project_number = var.project_number == null ? data.google_project.this.number : var.project_number

  # The agent of the subscription's project, even if the dead-letter topic is in another one.
  pubsub_agent = "serviceAccount:service-${local.project_number}@gcp-sa-pubsub.iam.gserviceaccount.com"

  pubsub              = var.trigger == "pubsub"
  eventarc            = var.trigger == "eventarc"
  dead_letter_project = coalesce(var.dead_letter_project, var.project)

  # Whether the module makes the database.
  datastore = var.store == null && var.store_secret == null
}

locals {
  apis = toset(concat(
    ["run", "pubsub", "iam", "monitoring", "logging"],
    local.eventarc ? ["eventarc"] : [],
    local.has_timers ? ["cloudtasks"] : [],
    local.has_console ? ["iap"] : [],
    # Firestore's API administers a database in either mode. Datastore's reads and writes one in Datastore mode.
    local.uses_database ? ["firestore"] : [],
    local.uses_database && !local.native_mode ? ["datastore"] : [],
    local.existing_bucket ? ["storage"] : [],
    local.cloud_sql ? ["sqladmin"] : [],
    var.store_secret == null && length(local.secrets) == 0 ? [] : ["secretmanager"],
  ))
}

resource "google_project_service" "api" {
  for_each = var.enable_apis ? local.apis : []

  project = var.project
  service = "${each.key}.googleapis.com"
  # Other services of the project may use the API.
  disable_on_destroy = false
}

# Only the beta provider can create an agent in every supported version. An agent that is created on request may lack
# its role, and that grant must outlive the module, because the whole project depends on it.
resource "terraform_data" "service_agent" {
  for_each = toset(var.create_service_agents ? concat(["pubsub"], local.eventarc ? ["eventarc"] : [], local.has_timers ? ["cloudtasks"] : []) : [])

  triggers_replace = [var.project]

  provisioner "local-exec" {
    command = join(" && ", [
      "gcloud beta services identity create --service=${each.key}.googleapis.com --project=${var.project} --quiet",
      "gcloud projects add-iam-policy-binding ${var.project} --member=serviceAccount:service-${local.project_number}@gcp-sa-${each.key}.iam.gserviceaccount.com --role=roles/${each.key}.serviceAgent --condition=None --format=none --quiet",
    ])
    # The agent usually exists. If it doesn't, its first grant fails the apply.
    on_failure = continue
  }

  depends_on = [google_project_service.api]
}
