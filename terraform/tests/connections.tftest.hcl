# Cloud SQL, secrets, existing stores and extra roles.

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

run "both_containers_reach_cloud_sql" {
  command = plan
  variables {
    sidecar             = true
    proxy_image         = "images/proxy"
    proxy_routes        = "[[route]]"
    cloud_sql_instances = ["example.com:data:europe-west1:orders"]
  }

  assert {
    condition = (
      [for container in google_cloud_run_v2_service.this.template[0].containers : { for mount in container.volume_mounts : mount.name => mount.mount_path }] == [for _ in [0, 1] : { cloudsql = "/cloudsql" }]
      && one(google_cloud_run_v2_service.this.template[0].volumes[0].cloud_sql_instance[0].instances) == var.cloud_sql_instances[0]
    )
    error_message = "both containers mount the socket"
  }
  assert {
    condition = (
      google_project_iam_member.cloud_sql_client[0].role == "roles/cloudsql.client"
      && google_project_iam_member.cloud_sql_client[0].member == "serviceAccount:${google_service_account.run.email}"
      && google_project_iam_member.cloud_sql_client[0].project == "example.com:data"
      && contains(keys(terraform_data.grant_wait), "cloud-sql")
      && contains(keys(google_project_service.api), "sqladmin")
    )
    error_message = "the API, and the role on the instance's project"
  }
}

run "both_containers_get_secrets" {
  command = plan
  variables {
    sidecar            = true
    proxy_image        = "images/proxy"
    proxy_routes       = "[[route]]"
    secret_environment = { KEY = { secret = "projects/shop-prod/secrets/key", version = "2" } }
    secret_files       = { "/secrets/redis/ca.pem" = { secret = "projects/shop-prod/secrets/ca" } }
  }

  assert {
    condition     = alltrue([for container in google_cloud_run_v2_service.this.template[0].containers : [for env in container.env : env.value_source[0].secret_key_ref[0] if env.name == "KEY"] == [var.secret_environment.KEY]])
    error_message = "both containers have the variable"
  }
  assert {
    condition = (
      [for container in google_cloud_run_v2_service.this.template[0].containers : { for mount in container.volume_mounts : mount.name => mount.mount_path }] == [for _ in [0, 1] : { secret-0 = "/secrets/redis" }]
      && google_cloud_run_v2_service.this.template[0].volumes[0].secret[0].secret == "projects/shop-prod/secrets/ca"
      && google_cloud_run_v2_service.this.template[0].volumes[0].secret[0].items[0].path == "ca.pem"
      && google_cloud_run_v2_service.this.template[0].volumes[0].secret[0].items[0].version == "latest"
    )
    error_message = "both containers have the file"
  }
  assert {
    condition = (
      google_secret_manager_secret_iam_member.secrets["projects/shop-prod/secrets/ca"].role == "roles/secretmanager.secretAccessor"
      && google_secret_manager_secret_iam_member.secrets["projects/shop-prod/secrets/ca"].member == "serviceAccount:${google_service_account.run.email}"
      && length(local.startup_grants) == 3
      && contains(keys(google_project_service.api), "secretmanager")
    )
    error_message = "the API, and grants on the database and both secrets"
  }
}

run "a_secret_is_granted_once" {
  command = plan
  variables {
    store_secret       = "projects/shop-prod/secrets/url"
    secret_environment = { DATABASE_URL = { secret = "projects/shop-prod/secrets/url" } }
  }

  assert {
    condition     = length(local.startup_grants) == 1
    error_message = "one grant"
  }
}

run "an_existing_database_gets_grant_api_and_ttl" {
  command = plan
  variables {
    grant_store_access = true
    store              = "datastore://data/keys?namespace=a&kind=claims"
  }

  assert {
    condition = (
      google_project_iam_member.datastore_user[0].project == "data"
      && strcontains(google_project_iam_member.datastore_user[0].condition[0].expression, "projects/data/databases/keys")
      && terraform_data.ttl_policy[0].triggers_replace == ["projects/data/databases/keys", "claims"]
      && length(google_firestore_database.keys) == 0
      && contains(keys(google_project_service.api), "datastore")
    )
    error_message = "project, database and kind come from the URL"
  }
}

run "a_url_without_a_database_means_the_default" {
  command = plan
  variables {
    grant_store_access = true
    store              = "datastore://data"
  }

  assert {
    condition = (
      strcontains(google_project_iam_member.datastore_user[0].condition[0].expression, "projects/data/databases/(default)")
      && local.database_flag == ""
    )
    error_message = "the default database"
  }
}

run "a_bucket_gets_grant_and_api" {
  command = plan
  variables {
    grant_store_access = true
    store              = "gs://keys/orders"
  }

  assert {
    condition = (
      google_storage_bucket_iam_member.store[0].role == "roles/storage.objectUser"
      && google_storage_bucket_iam_member.store[0].member == "serviceAccount:${google_service_account.run.email}"
      && google_storage_bucket_iam_member.store[0].bucket == "keys"
      && length(local.startup_grants) == 1
      && contains(keys(google_project_service.api), "storage")
    )
    error_message = "objectUser on the bucket, and nothing else"
  }
}

run "extra_roles_are_waited_for" {
  command = plan
  variables {
    service_roles = ["roles/pubsub.publisher"]
  }

  assert {
    condition = (
      one(values(google_project_iam_member.service_roles)).role == "roles/pubsub.publisher"
      && one(values(google_project_iam_member.service_roles)).member == "serviceAccount:${google_service_account.run.email}"
      && contains(keys(terraform_data.grant_wait), "roles/pubsub.publisher")
    )
    error_message = "the wait follows the grant"
  }
}

run "malformed_names_are_rejected" {
  command = plan
  variables {
    cloud_sql_instances = ["orders"]
    service_roles       = ["pubsub.publisher"]
    secret_environment  = { KEY = { secret = "key" } }
    secret_files        = { "/ca.pem" = { secret = "projects/shop-prod/secrets/ca" } }
    project_number      = "shop-prod"
  }
  expect_failures = [var.cloud_sql_instances, var.service_roles, var.secret_environment, var.secret_files, var.project_number]
}

run "unsupported_combinations_are_rejected" {
  command = plan
  variables {
    grant_store_access  = true
    store_secret        = "projects/shop-prod/secrets/url"
    cloud_sql_instances = ["a:r:i", "b:r:i"]
    secret_files        = { "/tls/a" = { secret = "projects/shop-prod/secrets/a" }, "/tls/b" = { secret = "projects/shop-prod/secrets/b" } }
  }
  expect_failures = [var.grant_store_access, var.cloud_sql_instances, var.secret_files]
}

run "a_secret_cannot_replace_a_variable_of_the_module" {
  command = plan
  variables {
    secret_environment = { PUSHONCE_PUSH_AUTH = { secret = "projects/shop-prod/secrets/a" } }
  }
  expect_failures = [google_cloud_run_v2_service.this]
}
