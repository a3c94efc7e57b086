# The inputs that 20d8865 adds to the caller of 49ea012.

module "sidecar" {
  proxy_cpu        = 1
  proxy_memory_mib = 256
}

module "team" {
  timers = {
    wakes_per_second = 50
    region           = "europe-west2"
    queue_name       = "wakes"
    consumers        = { builds = { wakes_per_second = 5, concurrency = 2 } }
  }
}
