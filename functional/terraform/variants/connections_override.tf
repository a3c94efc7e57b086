# The example with everything that the module can connect, and with a store URL that is unknown during the plan.
module "orders" {
  store                 = "datastore://offline-data?kind=k${md5(google_monitoring_notification_channel.email.name)}"
  grant_store_access    = true
  cloud_sql_instances   = ["offline-data:europe-west1:orders"]
  secret_environment    = { API_KEY = { secret = "projects/offline-project/secrets/key" } }
  secret_files          = { "/secrets/redis/ca.pem" = { secret = "projects/offline-project/secrets/ca" } }
  service_roles         = ["roles/pubsub.publisher"]
  service_max_instances = 10
  sidecar               = true
  proxy_image           = "images/proxy"
  proxy_routes          = "[[route]]"

  console = { image = "images/${md5(google_monitoring_notification_channel.email.name)}", readers = ["group:support@example.com"], writers = ["ada@example.com"] }
}
