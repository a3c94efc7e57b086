# The service on Cloud Run, with its topic, dead letters, database and alerts.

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
  description = "The image, by digest."
  type        = string
}

variable "email" {
  description = "Who gets the alerts."
  type        = string
}

variable "runbook_url" {
  description = "The URL of pushonce's docs/runbook.md, to which the alerts link."
  type        = string
  default     = %runbook%
}

variable "deletion_protection" {
  description = "Apply with false before you destroy."
  type        = bool
  default     = true
}

variable "redeploy" {
  description = "Raise it to deploy a new revision although nothing else has changed."
  type        = number
  default     = 0
}

%store_variables%provider "google" {
  project = var.project
  region  = var.region
}

resource "google_monitoring_notification_channel" "email" {
  display_name = "%name%"
  type         = "email"
  labels       = { email_address = var.email }
}

module "%name%" {
  source = %module%

  project = var.project
  region  = var.region
  image   = var.image
  name    = "%name%"

  startup_probe_path = "/healthz/startup"

%store_inputs%  create_service_agents = true
  redeploy              = var.redeploy
  deletion_protection   = var.deletion_protection
  runbook_url           = var.runbook_url
  notification_channels = [google_monitoring_notification_channel.email.name]
}

output "topic" {
  description = "Publish orders here."
  value       = module.%name%.topic
}

output "run_service_account" {
  description = "Grant it what the handler needs."
  value       = module.%name%.run_service_account
}
