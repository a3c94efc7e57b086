# A caller of the module at 49ea012.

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

  routes   = { new = "/orders", status = "/status" }
  receiver = true
  sizing = {
    lease_seconds         = 60
    time_limit_seconds    = 700
    ttl_seconds           = 200000
    ack_deadline_seconds  = 580
    min_backoff_seconds   = 20
    max_backoff_seconds   = 500
    max_delivery_attempts = 25
    retention_seconds     = 100000
  }
}

module "sidecar" {
  source = "./terraform"

  project      = "shop-prod"
  region       = "europe-west1"
  image        = "images/orders"
  name         = "sidecar"
  store        = "redis://keys"
  sidecar      = true
  proxy_image  = "images/proxy"
  proxy_routes = "[[route]]"
  alerts       = false
}

module "firestore" {
  source = "./terraform"

  project               = "shop-prod"
  region                = "europe-west1"
  image                 = "images/orders"
  name                  = "firestore"
  store                 = "firestore://shop-data/shop?collection=keys"
  grant_store_access    = true
  cloud_sql_instances   = ["shop-data:europe-west1:orders"]
  secret_environment    = { API_KEY = { secret = "projects/shop-prod/secrets/key" } }
  secret_files          = { "/secrets/redis/ca.pem" = { secret = "projects/shop-prod/secrets/ca" } }
  service_roles         = ["roles/cloudtasks.enqueuer"]
  publish_topics        = ["projects/shop-prod/topics/tasks"]
  service_max_instances = 10
  create_service_agents = true
  alerts                = false

  console = { image = "images/proxy" }
}

module "bucket" {
  source = "./terraform"

  project            = "shop-prod"
  region             = "europe-west1"
  image              = "images/orders"
  name               = "bucket"
  store              = "gs://shop-keys"
  grant_store_access = true
  alerts             = false

  console = { image = "images/proxy" }
}

module "team" {
  source = "./terraform"

  project            = "shop-prod"
  region             = "europe-west1"
  image              = "images/orders"
  name               = "team"
  store_secret       = "projects/shop-prod/secrets/store"
  network            = { network = "default", subnetwork = "default" }
  startup_probe_path = "/healthz/startup"

  timers = { wakes_per_second = 50 }
  console = {
    image   = "images/proxy"
    readers = ["group:support@example.com"]
    writers = ["ada@example.com"]
  }
}

module "sizing" {
  source = "./terraform/modules/sizing"

  sizing = {
    lease_seconds         = 60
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
    defaults  = module.defaults
    eventarc  = module.eventarc
    orders    = module.orders
    sizing    = module.sizing
    sidecar   = module.sidecar
    firestore = module.firestore
    bucket    = module.bucket
    team      = module.team
  }
}
