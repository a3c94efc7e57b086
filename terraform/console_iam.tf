# Who may open the console, and what the console may do.

locals {
  console_account = one(google_service_account.console[*].email)

  # The deployer may only be allowed to subscribe to another project's topic.
  redrive_topics = var.topic == null ? keys(local.routes) : split("/", var.topic)[1] == var.project ? [split("/", var.topic)[3]] : []
}

resource "google_iap_web_cloud_run_service_iam_member" "console" {
  for_each = local.console_members

  project                = var.project
  location               = var.region
  cloud_run_service_name = google_cloud_run_service.console[0].name
  role                   = "roles/iap.httpsResourceAccessor"
  member                 = each.key
}

# Grants under the project's id are reported to have no effect (terraform-provider-google#23092), and gcloud sends its
# number. If both name the same policy, the second grant changes nothing.
resource "google_iap_web_cloud_run_service_iam_member" "console_by_number" {
  for_each = local.console_members

  project                = local.project_number
  location               = var.region
  cloud_run_service_name = google_cloud_run_service.console[0].name
  role                   = "roles/iap.httpsResourceAccessor"
  member                 = each.key

  depends_on = [google_iap_web_cloud_run_service_iam_member.console]
}

# A project has no agent for IAP until it asks for one, so this doesn't depend on create_service_agents.
resource "terraform_data" "iap_agent" {
  count = local.has_console ? 1 : 0

  triggers_replace = [var.project]

  provisioner "local-exec" {
    command = "gcloud beta services identity create --service=iap.googleapis.com --project=${var.project} --quiet"
    # If the agent is missing, its grant fails the apply.
    on_failure = continue
  }

  depends_on = [google_project_service.api]
}

# IAP calls the console as its agent. People get no such grant.
resource "google_cloud_run_v2_service_iam_member" "iap_invoker" {
  count = local.has_console ? 1 : 0

  project  = var.project
  location = var.region
  name     = google_cloud_run_service.console[0].name
  role     = "roles/run.invoker"
  member   = "serviceAccount:service-${local.project_number}@gcp-sa-iap.iam.gserviceaccount.com"

  depends_on = [terraform_data.iap_agent]
}

# For replays.
resource "google_cloud_run_v2_service_iam_member" "console_invoker" {
  count = local.console_has_writers ? 1 : 0

  project  = var.project
  location = var.region
  name     = google_cloud_run_v2_service.this.name
  role     = "roles/run.invoker"
  member   = "serviceAccount:${local.console_account}"
}

# For redrives.
resource "google_pubsub_topic_iam_member" "console_publisher" {
  for_each = toset(local.console_has_writers ? local.redrive_topics : [])

  project = var.project
  topic   = each.key
  role    = "roles/pubsub.publisher"
  member  = "serviceAccount:${local.console_account}"

  depends_on = [google_pubsub_topic.this]
}

# A replay reads the subscription's push endpoint. A redrive reads the topic too, so that the other subscriptions can skip its copy.
resource "google_pubsub_topic_iam_member" "console_viewer" {
  for_each = google_pubsub_topic_iam_member.console_publisher

  project = var.project
  topic   = each.key
  role    = "roles/pubsub.viewer"
  member  = each.value.member
}

resource "google_pubsub_subscription_iam_member" "console_viewer" {
  for_each = { for name, push in google_pubsub_subscription.push : name => push.name if local.console_has_writers }

  project      = var.project
  subscription = each.value
  role         = "roles/pubsub.viewer"
  member       = "serviceAccount:${local.console_account}"
}

# The rest repeats the service's grants on its store.

resource "google_project_iam_member" "console_datastore_user" {
  count = local.has_console && local.uses_database ? 1 : 0

  project = google_project_iam_member.datastore_user[0].project
  role    = google_project_iam_member.datastore_user[0].role
  member  = "serviceAccount:${local.console_account}"

  condition {
    title      = "${var.name} keys"
    expression = google_project_iam_member.datastore_user[0].condition[0].expression
  }
}

resource "google_storage_bucket_iam_member" "console" {
  count = local.has_console && local.existing_bucket ? 1 : 0

  bucket = google_storage_bucket_iam_member.store[0].bucket
  role   = google_storage_bucket_iam_member.store[0].role
  member = "serviceAccount:${local.console_account}"
}

resource "google_project_iam_member" "console_cloud_sql_client" {
  count = local.has_console && local.cloud_sql ? 1 : 0

  project = google_project_iam_member.cloud_sql_client[0].project
  role    = google_project_iam_member.cloud_sql_client[0].role
  member  = "serviceAccount:${local.console_account}"
}

resource "google_secret_manager_secret_iam_member" "console" {
  for_each = toset(local.has_console ? local.console_secrets : [])

  secret_id = each.key
  role      = "roles/secretmanager.secretAccessor"
  member    = "serviceAccount:${local.console_account}"
}

# Apart from grant_wait, so that adding the console doesn't delay a revision of the service.
resource "terraform_data" "console_grant_wait" {
  count = local.has_console ? 1 : 0

  triggers_replace = concat(
    terraform_data.iap_agent[*].id,
    google_project_iam_member.console_datastore_user[*].id,
    google_storage_bucket_iam_member.console[*].id,
    google_project_iam_member.console_cloud_sql_client[*].id,
    [for grant in google_secret_manager_secret_iam_member.console : grant.id],
  )

  provisioner "local-exec" {
    command    = local.grant_wait_command
    on_failure = continue
  }
}
