# Whether a subscription has enough delivery attempts. src/sizing has the same rules, and the evidence for the backoff.

terraform {
  required_version = ">= 1.9"
}

variable "sizing" {
  description = "The times, with the names of the module's variable `sizing`."
  type        = map(number)
}

locals {
  s        = var.sizing
  attempts = local.s.max_delivery_attempts

  # Each pause has a fixed part, and a part that grows by 1.3 and is multiplied by a random 0.6 to 1.
  fixed_part    = 0.4 * local.s.min_backoff_seconds
  growing_parts = [for i in range(100) : min(local.s.min_backoff_seconds * pow(1.3, i), max(0, local.s.max_backoff_seconds - local.fixed_part))]

  # The time of each delivery, counted from the first.
  grown    = [for i in range(100) : sum(concat([0], slice(local.growing_parts, 0, i)))]
  earliest = [for i in range(100) : i * local.fixed_part + 0.6 * local.grown[i]]
  last     = max(1, min(100, local.attempts)) - 1
  longest  = floor(local.last * local.fixed_part + local.grown[local.last]) + local.attempts * local.s.ack_deadline_seconds

  # Deliveries find the key held for the time limit and one lease. One delivery more fails, and one works.
  held   = local.s.time_limit_seconds + local.s.lease_seconds
  needed = 2 + length([for time in local.earliest : time if time < local.held])
}

output "held_seconds" {
  description = "How long a key can be held after Pub/Sub has disconnected."
  value       = local.held
}

output "needed" {
  description = "The delivery attempts that outlast a held key. 102 means more than Pub/Sub takes."
  value       = local.needed
}

output "backoff_warning" {
  description = "Why the delivery attempts don't outlast a held key. Null if they do."
  value       = local.attempts >= local.needed ? null : "max_delivery_attempts is ${local.attempts}: expected at least ${local.needed}, because Pub/Sub can use up ${local.attempts} in ${floor(local.earliest[local.last])} s, and a key can be held for ${local.held} s."
}

output "refused" {
  description = "What must be changed, by rule."
  value = local.s.retention_seconds > local.longest ? {} : {
    retention = "retention_seconds is ${local.s.retention_seconds}: expected more than ${local.longest}, which ${local.attempts} delivery attempts can take, or a message expires instead of being dead-lettered. Raise it or lower max_delivery_attempts."
  }
}

output "warned" {
  description = "What you should change, by rule. See also backoff_warning."
  value = local.s.ttl_seconds >= local.s.retention_seconds ? {} : {
    ttl = "ttl_seconds is ${local.s.ttl_seconds}: expected at least the retention, ${local.s.retention_seconds}, or a message that is delivered again after its key was forgotten runs again. Raise the ttl or lower the retention."
  }
}
