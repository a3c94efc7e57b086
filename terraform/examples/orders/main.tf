# Deploys the example service `orders`.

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

variable "image" {
  description = "The image, by digest. Build it with the Dockerfile of this repository. Without it the service keeps the image that it has."
  type        = string
  default     = null
}

variable "supplier_url" {
  description = "The address that gets each order, as http://host:port/path. Without it nothing is sent."
  type        = string
  default     = null
}

variable "email" {
  description = "The e-mail address that gets the alerts."
  type        = string
}

variable "runbook_url" {
  description = "The address of your copy of docs/runbook.md. Each alert links to its heading there."
  type        = string
  default     = "docs/runbook.md"
}

variable "deletion_protection" {
  description = "Whether Terraform and Google refuse to delete the service and the database."
  type        = bool
  default     = true
}

variable "redeploy" {
  description = "Raise it to deploy a new revision although nothing else has changed."
  type        = number
  default     = 0
}

provider "google" {
  project = var.project
  region  = var.region
}

moved {
  from = google_monitoring_notification_channel.email[0]
  to   = google_monitoring_notification_channel.email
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

  name                  = "orders"
  path                  = "/orders"
  environment           = var.supplier_url == null ? {} : { SUPPLIER_URL = var.supplier_url }
  deletion_protection   = var.deletion_protection
  notification_channels = [google_monitoring_notification_channel.email.name]
  runbook_url           = var.runbook_url
  create_service_agents = true
  redeploy              = var.redeploy

  startup_probe_path = "/healthz/startup"
}

output "orders" {
  description = "Where to publish, and where dead letters are."
  value = {
    topic                    = module.orders.topic
    subscription             = module.orders.subscription
    service_uri              = module.orders.service_uri
    dead_letter_subscription = module.orders.dead_letter_subscription
    run_service_account      = module.orders.run_service_account
  }
}
