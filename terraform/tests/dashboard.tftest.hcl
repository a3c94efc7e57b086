# The dashboard, and the log-based metrics that it reads.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  project = "shop-prod"
  region  = "europe-west1"
  image   = "europe-west1-docker.pkg.dev/shop-prod/images/orders@sha256:00"
  name    = "new-orders"

  notification_channels = ["projects/shop-prod/notificationChannels/1"]
}

run "runs_and_duplicates_are_sums_of_the_logged_counts" {
  command = plan

  assert {
    condition = alltrue([for outcome in ["ran", "duplicate"] : (
      endswith(google_logging_metric.outcome[outcome].filter, "service_name = \"new-orders\" AND jsonPayload.event = \"counts\" AND jsonPayload.${outcome} > 0")
      && google_logging_metric.outcome[outcome].value_extractor == "EXTRACT(jsonPayload.${outcome})"
      && google_logging_metric.outcome[outcome].metric_descriptor[0].value_type == "DISTRIBUTION"
    )])
    error_message = "each metric is a distribution of its field"
  }
  assert {
    condition = [for tile in jsondecode(google_monitoring_dashboard.this[0].dashboard_json).mosaicLayout.tiles : try(tile.widget.xyChart.dataSets[0].timeSeriesQuery.prometheusQuery, "") if strcontains(jsonencode(tile), "prometheusQuery")] == [
      for outcome in ["ran", "duplicate"] :
      "60 * sum by (consumer) (rate(logging_googleapis_com:user_pushonce_new_orders_${outcome}_sum{monitored_resource=\"cloud_run_revision\"}[$${__interval}]))"
    ]
    error_message = "the charts read the sums"
  }
  assert {
    condition = [for tile in jsondecode(google_monitoring_dashboard.this[0].dashboard_json).mosaicLayout.tiles : "${try(tile.xPos, 0)},${try(tile.yPos, 0)}"] == [
      "0,0", "6,0", "0,4", "6,4", "0,8", "6,8", "0,12",
    ]
    error_message = "Google rejects tiles that overlap"
  }
  assert {
    condition = alltrue([
      for filter in [for alert in google_monitoring_alert_policy.log : alert.conditions[0].condition_matched_log[0].filter] :
      strcontains(filter, " AND jsonPayload.event = ") && !strcontains(filter, "counts")
    ])
    error_message = "no alert may match the line with the counts"
  }
}

run "there_are_no_metrics_without_the_dashboard" {
  command = plan
  variables {
    dashboard = false
  }

  assert {
    condition     = length(google_logging_metric.outcome) == 0 && length(google_monitoring_dashboard.this) == 0
    error_message = "no metric and no dashboard"
  }
}
