# main.tf with its times in `sizing`.

module "defaults" {
  source = "./terraform"

  project = "shop-prod"
  region  = "europe-west1"
  image   = "images/orders"

}

module "eventarc" {
  source = "./terraform"

  project             = "shop-prod"
  region              = "europe-west1"
  image               = "images/orders"
  name                = "events"
  trigger             = "eventarc"
  topic               = "projects/elsewhere/topics/orders"
  dead_letter_project = "shop-letters"
  store_secret        = "projects/shop-prod/secrets/store"
  network             = { network = "default", subnetwork = "default" }
  alerts              = false
}

module "orders" {
  source = "./terraform"

  project                 = "shop-prod"
  region                  = "europe-west1"
  image                   = "images/orders"
  name                    = "orders"
  auth                    = "verify"
  public                  = "all-users"
  payload                 = "unwrapped"
  filter                  = "attributes:kind"
  ordering                = true
  ttl_policy              = "terraform"
  grant_token_creator     = true
  more_push_accounts      = ["other@shop-prod.iam.gserviceaccount.com"]
  request_timeout_seconds = 300
  alerts                  = false

  sizing = {
    time_limit_seconds    = 700
    ttl_seconds           = 200000
    ack_deadline_seconds  = 580
    min_backoff_seconds   = 20
    max_backoff_seconds   = 500
    max_delivery_attempts = 25
    retention_seconds     = 100000
  }
}

output "modules" {
  value = {
    defaults = module.defaults
    eventarc = module.eventarc
    orders   = module.orders
  }
}
