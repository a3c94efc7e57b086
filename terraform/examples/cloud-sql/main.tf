# Deploys the example service `orders` with its keys in a new Cloud SQL instance for PostgreSQL.

terraform {
  required_version = ">= 1.9"

  required_providers {
    google = {
      source  = "hashicorp/google"
      version = ">= 6.50, < 9.0"
    }
  }
}

variable "project" {
  description = "The project's id."
  type        = string
}

variable "region" {
  description = "The region."
  type        = string
  default     = "europe-west1"
}

variable "email" {
  description = "The e-mail address that gets the alerts."
  type        = string
}

variable "image" {
  description = "The image, by digest, built with --build-arg FEATURES=postgres."
  type        = string
}

variable "password" {
  description = "The database user's password. Terraform's state contains it."
  type        = string
  sensitive   = true
}

variable "deletion_protection" {
  description = "Whether Terraform refuses to delete the service and the instance."
  type        = bool
  default     = true
}

provider "google" {
  project = var.project
}

resource "google_project_service" "api" {
  for_each = toset(["sqladmin", "secretmanager"])

  service            = "${each.key}.googleapis.com"
  disable_on_destroy = false
}

resource "google_sql_database_instance" "orders" {
  name                = "orders"
  region              = var.region
  database_version    = "POSTGRES_16"
  deletion_protection = var.deletion_protection

  settings {
    edition = "ENTERPRISE"
    tier    = "db-custom-1-3840"

    ip_configuration {
      ipv4_enabled   = true
      server_ca_mode = "GOOGLE_MANAGED_INTERNAL_CA"
    }
  }

  depends_on = [google_project_service.api]
}

resource "google_sql_database" "orders" {
  instance        = google_sql_database_instance.orders.name
  name            = "orders"
  deletion_policy = "ABANDON" # deleted with the instance
}

resource "google_sql_user" "orders" {
  instance        = google_sql_database_instance.orders.name
  name            = "orders"
  password        = var.password
  deletion_policy = "ABANDON" # PostgreSQL can't drop the owner of a table
}

resource "google_secret_manager_secret" "store" {
  secret_id = "orders-store"

  replication {
    auto {}
  }

  depends_on = [google_project_service.api]
}

resource "google_secret_manager_secret_version" "store" {
  secret = google_secret_manager_secret.store.id
  secret_data = format(
    "postgres://%s:%s@/%s?host=/cloudsql/%s&purge_every=3600",
    google_sql_user.orders.name,
    replace(urlencode(var.password), "+", "%20"),
    google_sql_database.orders.name,
    google_sql_database_instance.orders.connection_name,
  )
}

resource "google_monitoring_notification_channel" "email" {
  display_name = "orders"
  type         = "email"
  labels       = { email_address = var.email }
}

module "orders" {
  source = "../.."

  project = var.project
  region  = var.region
  image   = var.image
  name    = "orders"
  path    = "/orders"

  startup_probe_path = "/healthz/startup"

  cloud_sql_instances  = [google_sql_database_instance.orders.connection_name]
  store_secret         = "projects/${var.project}/secrets/${google_secret_manager_secret.store.secret_id}"
  store_secret_version = google_secret_manager_secret_version.store.version
  max_instances        = 8 # five connections each, and twice as many during a rollout

  notification_channels = [google_monitoring_notification_channel.email.name]
  create_service_agents = true
  deletion_protection   = var.deletion_protection
}
