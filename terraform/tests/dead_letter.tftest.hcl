# A dead letter is kept.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  project = "shop-prod"
  region  = "europe-west1"
  image   = "europe-west1-docker.pkg.dev/shop-prod/images/orders@sha256:00"
  name    = "orders"

  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

run "the_topic_has_a_subscription_that_never_expires" {
  command = plan

  assert {
    condition     = google_pubsub_subscription.dead_letter.topic == google_pubsub_topic.dead_letter.id
    error_message = "it is on the dead-letter topic"
  }
  assert {
    condition     = google_pubsub_subscription.dead_letter.expiration_policy[0].ttl == ""
    error_message = "the dead-letter subscription never expires"
  }
  assert {
    condition     = google_pubsub_subscription.dead_letter.message_retention_duration == "2678400s"
    error_message = "31 days"
  }
  assert {
    condition     = length(google_pubsub_subscription.dead_letter.push_config) == 0
    error_message = "the letters wait in the subscription"
  }
}

run "a_receiver_gets_them" {
  command = plan
  variables {
    receiver = true
  }

  assert {
    condition = (
      google_pubsub_subscription.dead_letter.push_config[0].push_endpoint == "${google_cloud_run_v2_service.this.uri}/dead-letters"
      && google_pubsub_subscription.dead_letter.push_config[0].oidc_token[0].audience == google_pubsub_subscription.push["orders"].push_config[0].oidc_token[0].audience
    )
    error_message = "the dead letters are pushed to the receiver"
  }
}
