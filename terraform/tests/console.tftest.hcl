# The console: its service behind IAP, who may open it, and its grants.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  project = "shop-prod"
  region  = "europe-west1"
  image   = "europe-west1-docker.pkg.dev/shop-prod/images/orders@sha256:00"
  name    = "orders"

  console = {
    image   = "europe-west1-docker.pkg.dev/shop-prod/images/pushonce@sha256:00"
    readers = ["group:support@example.com", "user:Bo@example.com"]
    writers = ["bo@example.com", "Ada@example.com"]
  }

  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

run "there_is_no_console_by_default" {
  command = plan
  variables {
    console = null
  }

  assert {
    condition     = output.console_url == null && output.console_service_account == null && !contains(keys(google_project_service.api), "iap")
    error_message = "no service, account or API"
  }
}

run "the_console_runs_behind_iap" {
  command = plan
  variables {
    environment        = { SUPPLIER_URL = "https://example.com" }
    secret_environment = { API_KEY = { secret = "projects/shop-prod/secrets/key" } }
    secret_files       = { "/secrets/app/key.pem" = { secret = "projects/shop-prod/secrets/pem" } }
  }

  assert {
    condition     = google_cloud_run_service.console[0].metadata[0].annotations["run.googleapis.com/iap-enabled"] == "true" && contains(keys(google_project_service.api), "iap")
    error_message = "IAP must be enabled"
  }
  assert {
    condition = { for env in google_cloud_run_service.console[0].template[0].spec[0].containers[0].env : env.name => env.value } == {
      GOOGLE_CLOUD_PROJECT      = "shop-prod"
      PUSHONCE_CONSOLE_WRITERS  = "ada@example.com,bo@example.com"
      PUSHONCE_IAP_AUDIENCE     = "/projects/123456789012/locations/europe-west1/services/orders-console"
      PUSHONCE_SERVICE_AUDIENCE = google_cloud_run_v2_service.this.custom_audiences[0]
      PUSHONCE_SERVICE_URL      = "https://orders-abc-ew.a.run.app"
      PUSHONCE_STORE            = "datastore://shop-prod/orders-keys"
    }
    error_message = "the console's variables"
  }
  assert {
    condition     = one([for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.value if env.name == "PUSHONCE_PUSH_SERVICE_ACCOUNT"]) == "${output.push_service_account},${output.console_service_account}"
    error_message = "an outer PushAuthLayer must accept the console's replays"
  }
  assert {
    condition = alltrue([for spec in google_cloud_run_service.console[0].template[0].spec : (
      spec.service_account_name == output.console_service_account
      && spec.timeout_seconds == 3600
      && spec.containers[0].image == var.console.image
      && spec.containers[0].args == tolist(["console"])
      && length(spec.containers[0].startup_probe[0].http_get) == 0
      && length(spec.containers[0].liveness_probe) == 0
    )])
    error_message = "its own account, the longest timeout, and no HTTP probe"
  }
  assert {
    condition     = length(google_secret_manager_secret_iam_member.console) == 0 && length(google_cloud_run_service.console[0].template[0].spec[0].volumes) == 0
    error_message = "the console must not get the handler's secrets"
  }
  assert {
    condition = { for grant in google_iap_web_cloud_run_service_iam_member.console : grant.member => "${grant.role} on ${grant.cloud_run_service_name}" } == {
      for member in ["group:support@example.com", "user:ada@example.com", "user:bo@example.com"] : member => "roles/iap.httpsResourceAccessor on orders-console"
    }
    error_message = "IAP lets in readers and writers, with one grant each"
  }
  assert {
    condition     = [for grant in google_iap_web_cloud_run_service_iam_member.console_by_number : grant.project] == ["123456789012", "123456789012", "123456789012"]
    error_message = "each grant is also made under the project's number"
  }
  assert {
    condition = [
      for grant in concat(google_cloud_run_v2_service_iam_member.iap_invoker, google_cloud_run_v2_service_iam_member.console_invoker) :
      "${grant.member} has ${grant.role} on ${grant.name}"
      ] == [
      "serviceAccount:service-123456789012@gcp-sa-iap.iam.gserviceaccount.com has roles/run.invoker on orders-console",
      "serviceAccount:orders-ops@shop-prod.iam.gserviceaccount.com has roles/run.invoker on orders",
    ]
    error_message = "IAP invokes the console, and the console the service"
  }
  assert {
    condition = (
      google_project_iam_member.console_datastore_user[0].member == "serviceAccount:orders-ops@shop-prod.iam.gserviceaccount.com"
      && google_project_iam_member.console_datastore_user[0].role == "roles/datastore.user"
      && google_project_iam_member.console_datastore_user[0].condition[0].expression == "resource.name == \"projects/shop-prod/databases/orders-keys\""
    )
    error_message = "the console may use the one database"
  }
  assert {
    condition = concat(
      [for grant in google_pubsub_topic_iam_member.console_viewer : "${grant.role} on ${grant.topic}"],
      [for grant in google_pubsub_subscription_iam_member.console_viewer : "${grant.role} on ${grant.subscription}"],
    ) == ["roles/pubsub.viewer on orders", "roles/pubsub.viewer on orders-push"]
    error_message = "A redrive must be able to read the topic and its subscription."
  }

  assert {
    condition     = [for grant in google_pubsub_topic_iam_member.console_publisher : "${grant.role} on ${grant.topic}"] == ["roles/pubsub.publisher on orders"]
    error_message = "a redrive publishes to the service's topic"
  }
  assert {
    condition     = output.console_url == "https://orders-console-123456789012.europe-west1.run.app" && keys(terraform_data.grant_wait) == ["datastore", "projects/shop-prod/secrets/key", "projects/shop-prod/secrets/pem"]
    error_message = "the URL is an output, and the service doesn't wait for the console"
  }
}

run "the_console_reaches_a_private_store" {
  command = plan
  variables {
    network              = { network = "default", subnetwork = "apps" }
    cloud_sql_instances  = ["shop-data:europe-west1:orders"]
    store_secret         = "projects/shop-prod/secrets/store"
    store_secret_version = "3"
    environment          = { PGSSLMODE = "verify-full" }
    secret_files         = { "/secrets/store/ca.pem" = { secret = "projects/42/secrets/ca" } }
    topic                = "projects/shop-prod/topics/existing"
  }

  assert {
    condition = google_cloud_run_service.console[0].template[0].metadata[0].annotations == tomap({
      "autoscaling.knative.dev/maxScale"      = "1"
      "run.googleapis.com/cloudsql-instances" = "shop-data:europe-west1:orders"
      "run.googleapis.com/network-interfaces" = "[{\"network\":\"default\",\"subnetwork\":\"apps\"}]"
      "run.googleapis.com/secrets"            = "alias-1:projects/42/secrets/ca"
      "run.googleapis.com/vpc-access-egress"  = "private-ranges-only"
    })
    error_message = "the service's network and sockets, and an alias for another project's secret"
  }
  assert {
    condition = alltrue([for spec in google_cloud_run_service.console[0].template[0].spec : (
      [for env in spec.containers[0].env : "${env.value_from[0].secret_key_ref[0].name}:${env.value_from[0].secret_key_ref[0].key}" if env.name == "PUSHONCE_STORE"] == ["store:3"]
      && [for env in spec.containers[0].env : env.value if env.name == "PGSSLMODE"] == ["verify-full"]
      && spec.containers[0].volume_mounts[0].mount_path == "/secrets/store"
      && spec.volumes[0].secret[0].secret_name == "alias-1"
      && spec.volumes[0].secret[0].items[0].path == "ca.pem"
    )])
    error_message = "the store's URL, variables and certificate"
  }
  assert {
    condition = (
      keys(google_secret_manager_secret_iam_member.console) == ["projects/42/secrets/ca", "projects/shop-prod/secrets/store"]
      && google_project_iam_member.console_cloud_sql_client[0].project == "shop-data"
      && length(google_project_iam_member.console_datastore_user) == 0
      && keys(google_pubsub_topic_iam_member.console_publisher) == ["existing"]
    )
    error_message = "the grants for that store and topic"
  }
}

run "replays_to_an_internal_service_go_through_the_vpc" {
  command = plan
  variables {
    ingress = "internal"
    network = { network = "default", subnetwork = "apps" }
  }

  assert {
    condition     = google_cloud_run_service.console[0].template[0].metadata[0].annotations["run.googleapis.com/vpc-access-egress"] == "all-traffic"
    error_message = "all traffic must go through the VPC"
  }
}

run "an_internal_service_without_a_network_warns" {
  command = plan
  variables {
    ingress = "internal"
    topic   = "projects/elsewhere/topics/orders"
  }

  assert {
    condition     = length(google_pubsub_topic_iam_member.console_publisher) == 0
    error_message = "the module must not change the policy of another project's topic"
  }
  expect_failures = [check.console_replays]
}

run "without_writers_the_console_only_reaches_its_store" {
  command = plan
  variables {
    console            = { image = "images/pushonce", readers = ["domain:example.com"] }
    ingress            = "internal"
    store              = "gs://keys/orders"
    grant_store_access = true
  }

  assert {
    condition     = length(google_cloud_run_v2_service_iam_member.console_invoker) == 0 && length(google_pubsub_topic_iam_member.console_publisher) == 0
    error_message = "no grant for replays or redrives"
  }
  assert {
    condition     = google_storage_bucket_iam_member.console[0].bucket == "keys"
    error_message = "a grant on the bucket"
  }
}

run "a_group_cannot_write" {
  command = plan
  variables {
    console = { image = "images/pushonce", writers = ["group:oncall@example.com"] }
  }
  expect_failures = [var.console]
}

run "the_console_cannot_be_public" {
  command = plan
  variables {
    console = { image = "images/pushonce", readers = ["allAuthenticatedUsers"] }
  }
  expect_failures = [var.console]
}

run "a_project_without_an_organization_is_warned" {
  command = plan
  override_data {
    target = data.google_project.this
    values = {
      number    = "123456789012"
      org_id    = ""
      folder_id = ""
    }
  }

  expect_failures = [check.console_sign_in]
}
