# Who may do what, and why. Always members, never bindings: a binding removes the grants of others.

# Pub/Sub calls the service as the push account.
resource "google_cloud_run_v2_service_iam_member" "push_invoker" {
  project  = var.project
  location = var.region
  name     = google_cloud_run_v2_service.this.name
  role     = "roles/run.invoker"
  member   = "serviceAccount:${google_service_account.push.email}"
}

# The accounts of other subscriptions that push to the service.
resource "google_cloud_run_v2_service_iam_member" "more_invokers" {
  for_each = toset(var.more_push_accounts)

  project  = var.project
  location = var.region
  name     = google_cloud_run_v2_service.this.name
  role     = "roles/run.invoker"
  member   = "serviceAccount:${each.value}"
}

# Only if asked for. It needs auth = verify, because Cloud Run then checks no token.
resource "google_cloud_run_v2_service_iam_member" "public_invoker" {
  count = var.public == "all-users" ? 1 : 0

  project  = var.project
  location = var.region
  name     = google_cloud_run_v2_service.this.name
  role     = "roles/run.invoker"
  member   = "allUsers"
}

# Pub/Sub's agent publishes the dead letters. Without this grant and the next one nothing is dead-lettered and no
# attempts are counted, and there is no error.
resource "google_pubsub_topic_iam_member" "dead_letter_publisher" {
  project = local.dead_letter_project
  topic   = google_pubsub_topic.dead_letter.name
  role    = "roles/pubsub.publisher"
  member  = local.pubsub_agent

  depends_on = [terraform_data.service_agent]
}

# Pub/Sub's agent acks a dead-lettered message on the subscription that it came from.
resource "google_pubsub_subscription_iam_member" "source_subscriber" {
  for_each = local.pubsub ? local.routes : {}

  project      = var.project
  subscription = google_pubsub_subscription.push[each.key].name
  role         = "roles/pubsub.subscriber"
  member       = local.pubsub_agent

  lifecycle {
    # A new subscription of the same name doesn't have the grants of the old one.
    replace_triggered_by = [google_pubsub_subscription.push[each.key].id]
  }
}

# The same on the subscription that Eventarc made.
resource "google_pubsub_subscription_iam_member" "eventarc_subscriber" {
  count = local.eventarc ? 1 : 0

  project      = var.project
  subscription = local.eventarc_subscription
  role         = "roles/pubsub.subscriber"
  member       = local.pubsub_agent
}

# Pub/Sub's agent makes the push token. It needs this grant only if Pub/Sub was enabled in the project before 8 April
# 2021.
resource "google_service_account_iam_member" "push_token_creator" {
  count = var.grant_token_creator ? 1 : 0

  service_account_id = google_service_account.push.name
  role               = "roles/iam.serviceAccountTokenCreator"
  member             = local.pubsub_agent

  depends_on = [terraform_data.service_agent]
}

# The service reads and writes keys in its own database, and in no other. IAM can't limit the role to a kind or a
# collection. This doesn't wait for the database, because both take some minutes.
resource "google_project_iam_member" "datastore_user" {
  count = local.uses_database ? 1 : 0

  project = local.database_project
  role    = "roles/datastore.user"
  member  = "serviceAccount:${google_service_account.run.email}"

  condition {
    title      = "${var.name} keys"
    expression = "resource.name == \"projects/${local.database_project}/databases/${local.database}\""
  }
}

# The service reads the address of its store from the secret.
resource "google_secret_manager_secret_iam_member" "store" {
  count = var.store_secret == null ? 0 : 1

  secret_id = var.store_secret
  role      = "roles/secretmanager.secretAccessor"
  member    = "serviceAccount:${google_service_account.run.email}"
}

resource "google_secret_manager_secret_iam_member" "secrets" {
  for_each = local.secrets

  secret_id = each.key
  role      = "roles/secretmanager.secretAccessor"
  member    = "serviceAccount:${google_service_account.run.email}"
}

resource "google_storage_bucket_iam_member" "store" {
  count = local.existing_bucket ? 1 : 0

  bucket = regex("://([^/?]+)", var.store)[0]
  role   = "roles/storage.objectUser"
  member = "serviceAccount:${google_service_account.run.email}"
}

# An instance has no IAM policy, so the grant is on its project.
resource "google_project_iam_member" "cloud_sql_client" {
  count = local.cloud_sql ? 1 : 0

  project = regex("^(.+):[^:]+:[^:]+$", var.cloud_sql_instances[0])[0]
  role    = "roles/cloudsql.client"
  member  = "serviceAccount:${google_service_account.run.email}"
}

resource "google_project_iam_member" "service_roles" {
  for_each = toset(var.service_roles)

  project = var.project
  role    = each.key
  member  = "serviceAccount:${google_service_account.run.email}"
}

resource "google_pubsub_topic_iam_member" "service_publisher" {
  for_each = toset(coalesce(var.publish_topics, []))

  project = split("/", each.key)[1]
  topic   = split("/", each.key)[3]
  role    = "roles/pubsub.publisher"
  member  = "serviceAccount:${google_service_account.run.email}"

  # It may be one of the module's own topics.
  depends_on = [google_pubsub_topic.this, google_pubsub_topic.dead_letter]
}

locals {
  startup_grants = merge(
    { for grant in google_project_iam_member.datastore_user : "datastore" => grant.id },
    { for grant in google_project_iam_member.cloud_sql_client : "cloud-sql" => grant.id },
    { for grant in google_secret_manager_secret_iam_member.store : "store-secret" => grant.id },
    { for grant in google_storage_bucket_iam_member.store : "bucket" => grant.id },
    { for role, grant in google_project_iam_member.service_roles : role => grant.id },
    { for secret, grant in google_secret_manager_secret_iam_member.secrets : secret => grant.id },
    { for topic, grant in google_pubsub_topic_iam_member.service_publisher : topic => grant.id },
    { for grant in google_cloud_tasks_queue_iam_member.enqueuer : "timer-queue" => grant.id },
    { for consumer, grant in google_cloud_tasks_queue_iam_member.consumer_enqueuer : "timer-queue-${consumer}" => grant.id },
    { for grant in google_service_account_iam_member.timer_account_user : "timer-account" => grant.id },
    { for service, agent in terraform_data.service_agent : "${service}-agent" => agent.id },
  )

  # Windows has no sleep.
  grant_wait_command = "sleep ${var.grant_wait_seconds} || powershell -Command Start-Sleep ${var.grant_wait_seconds}"
}

# The startup probe alone can't wait for a new grant: Cloud Run checks access to secrets before it starts a container,
# and Datastore caches a denial for five minutes.
resource "terraform_data" "grant_wait" {
  # One for each grant, so that removing a grant doesn't delay the revision that no longer needs it.
  for_each = local.startup_grants

  triggers_replace = [each.value]

  provisioner "local-exec" {
    command    = local.grant_wait_command
    on_failure = continue
  }
}
