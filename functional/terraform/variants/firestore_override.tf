# The example on an existing Firestore database in Native mode, with a collection that is unknown during the plan.
module "orders" {
  store              = "firestore://offline-data/shop?collection=k${md5(google_monitoring_notification_channel.email.name)}"
  grant_store_access = true
}
