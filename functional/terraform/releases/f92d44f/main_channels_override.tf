# f92d44f needs a channel wherever alerts are on.

module "defaults" {
  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

module "team" {
  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}
