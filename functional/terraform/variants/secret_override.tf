# The example with the address of a Redis in a secret, an existing topic, and a console.
module "orders" {
  store_secret        = "projects/offline-project/secrets/redis-address"
  network             = { network = "default", subnetwork = "default" }
  topic               = "projects/elsewhere/topics/orders"
  dead_letter_project = "offline-letters"

  dead_letter_notification_channels = ["projects/offline-letters/notificationChannels/2"]

  auth   = "verify"
  public = "check-disabled"

  console = { image = "images/${md5(google_monitoring_notification_channel.email.name)}", readers = ["group:support@example.com"], writers = ["ada@example.com"] }
}
