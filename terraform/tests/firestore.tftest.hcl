# An existing Firestore database in Native mode.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  project            = "shop-prod"
  region             = "europe-west1"
  image              = "europe-west1-docker.pkg.dev/shop-prod/images/orders@sha256:00"
  name               = "orders"
  store              = "firestore://data/shop?collection=order-keys"
  grant_store_access = true

  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

run "the_database_is_used_but_not_managed" {
  command = plan
  variables {
    deletion_protection = false
  }

  assert {
    condition     = length(google_firestore_database.keys) == 0
    error_message = "the module must not manage the user's database"
  }
  assert {
    condition     = one([for env in google_cloud_run_v2_service.this.template[0].containers[0].env : env.value if env.name == "PUSHONCE_STORE"]) == var.store && output.store == var.store
    error_message = "the service must get the URL"
  }
  assert {
    condition = (
      google_project_iam_member.datastore_user[0].project == "data"
      && google_project_iam_member.datastore_user[0].role == "roles/datastore.user"
      && google_project_iam_member.datastore_user[0].condition[0].expression == "resource.name == \"projects/data/databases/shop\""
      && keys(terraform_data.grant_wait) == ["datastore"]
    )
    error_message = "one grant on that database, before the service starts"
  }
  assert {
    condition     = contains(keys(google_project_service.api), "firestore") && !contains(keys(google_project_service.api), "datastore")
    error_message = "only Firestore's API"
  }
}

run "only_our_collection_is_configured" {
  command = plan

  assert {
    condition = alltrue([
      for field in [google_firestore_field.expires_at[0], google_firestore_field.index_exemption[0]] :
      field.project == "data" && field.database == "shop" && field.collection == "order-keys"
    ])
    error_message = "both overrides are on our collection"
  }
  assert {
    condition     = [for config in concat(google_firestore_field.expires_at[0].index_config, google_firestore_field.index_exemption[0].index_config) : length(config.indexes)] == [0, 0]
    error_message = "both overrides disable indexes"
  }
  assert {
    condition     = google_firestore_field.expires_at[0].timeouts.create == "2h" && google_firestore_field.index_exemption[0].timeouts.create == "2h"
    error_message = "Terraform must wait longer than its default"
  }
  assert {
    condition     = google_firestore_field.index_exemption[0].field == "*" && length(google_firestore_field.index_exemption[0].ttl_config) == 0
    error_message = "the exemption covers every field"
  }
  assert {
    condition     = google_firestore_field.expires_at[0].field == "expires_at" && length(google_firestore_field.expires_at[0].ttl_config) == 1 && length(terraform_data.ttl_policy) == 0
    error_message = "one TTL policy, without gcloud"
  }
}

run "the_database_must_be_named" {
  command = plan
  variables {
    store = "firestore://data?collection=keys"
  }
  expect_failures = [var.store]
}

run "the_collection_has_a_default" {
  command = plan
  variables {
    store = "firestore://data/(default)"
  }

  assert {
    condition = (
      google_firestore_field.index_exemption[0].database == "(default)"
      && google_firestore_field.index_exemption[0].collection == "pushonce"
      && google_project_iam_member.datastore_user[0].condition[0].expression == "resource.name == \"projects/data/databases/(default)\""
    )
    error_message = "the store's defaults"
  }
}

run "enterprise_edition_gets_only_a_ttl_policy" {
  command = plan
  variables {
    firestore_edition = "enterprise"
  }

  assert {
    condition     = length(google_firestore_field.index_exemption) == 0 && length(google_firestore_field.expires_at) == 0
    error_message = "Enterprise edition refuses google_firestore_field"
  }
  assert {
    condition     = terraform_data.ttl_policy[0].triggers_replace == ["projects/data/databases/shop", "order-keys"]
    error_message = "gcloud sets the policy on our collection"
  }
}

run "the_exemption_stays_without_a_ttl_policy" {
  command = plan
  variables {
    ttl_policy = "none"
  }

  assert {
    condition     = length(google_firestore_field.index_exemption) == 1 && length(google_firestore_field.expires_at) == 0 && length(terraform_data.ttl_policy) == 0
    error_message = "only the exemption"
  }
}

run "nothing_is_configured_without_grant_store_access" {
  command = plan
  variables {
    grant_store_access = false
  }

  assert {
    condition     = length(concat(google_firestore_field.index_exemption, google_firestore_field.expires_at)) == 0 && length(terraform_data.ttl_policy) == 0 && length(local.startup_grants) == 0
    error_message = "no override and no grant"
  }
}

run "datastore_mode_gets_no_exemption" {
  command = plan
  variables {
    store      = "datastore://data/keys"
    ttl_policy = "terraform"
  }

  assert {
    condition     = length(google_firestore_field.index_exemption) == 0 && length(google_firestore_field.expires_at[0].index_config) == 0
    error_message = "Datastore mode has no exemptions"
  }
}

run "an_undecided_grant_warns" {
  command = plan
  variables {
    grant_store_access = null
  }
  expect_failures = [check.store_access]
}

run "a_kind_is_refused" {
  command = plan
  variables {
    store = "firestore://data/shop?kind=keys"
  }
  expect_failures = [var.grant_store_access]
}

run "a_subcollection_is_refused" {
  command = plan
  variables {
    store = "firestore://data/shop?collection=shops/1/keys"
  }
  expect_failures = [var.grant_store_access]
}

run "the_defaults_of_all_collections_are_refused" {
  command = plan
  variables {
    store = "firestore://data/shop?collection=__default__"
  }
  expect_failures = [var.grant_store_access]
}

run "an_unknown_edition_is_refused" {
  command = plan
  variables {
    firestore_edition = "mongodb"
  }
  expect_failures = [var.firestore_edition]
}

run "an_edition_without_firestore_is_refused" {
  command = plan
  variables {
    store              = null
    grant_store_access = null
    firestore_edition  = "enterprise"
  }
  expect_failures = [var.firestore_edition]
}

run "a_location_is_refused" {
  command = plan
  variables {
    database_location = "eur3"
  }
  expect_failures = [var.database_location]
}

run "a_second_store_is_refused" {
  command = plan
  variables {
    store_secret = "projects/shop-prod/secrets/store"
  }
  expect_failures = [var.store]
}
