# The example with an Eventarc trigger and with dead letters in another project.
module "orders" {
  trigger             = "eventarc"
  dead_letter_project = "offline-letters"

  dead_letter_notification_channels = ["projects/offline-letters/notificationChannels/2"]
}
