# Keeps Terraform from destroying resources whose addresses have changed: see docs/upgrade.md.

# These three were at [0], and are now at [var.name]. A `moved` block can't use a variable, so Terraform would destroy
# them, with the waiting messages. They move to addresses that fail the plan instead, until the caller moves them on.
# The error shows only the address, hence its name.

moved {
  from = google_pubsub_topic.this[0]
  to   = google_pubsub_topic.move_me_see_upgrade_md[0]
}

resource "google_pubsub_topic" "move_me_see_upgrade_md" {
  count = 0

  name = var.name

  lifecycle {
    prevent_destroy = true
  }
}

moved {
  from = google_pubsub_subscription.push[0]
  to   = google_pubsub_subscription.move_me_see_upgrade_md[0]
}

resource "google_pubsub_subscription" "move_me_see_upgrade_md" {
  count = 0

  name  = "${var.name}-push"
  topic = var.name

  lifecycle {
    prevent_destroy = true
  }
}

moved {
  from = google_pubsub_subscription_iam_member.source_subscriber[0]
  to   = google_pubsub_subscription_iam_member.move_me_see_upgrade_md[0]
}

resource "google_pubsub_subscription_iam_member" "move_me_see_upgrade_md" {
  count = 0

  subscription = "${var.name}-push"
  role         = "roles/pubsub.subscriber"
  member       = local.pubsub_agent

  lifecycle {
    prevent_destroy = true
  }
}
