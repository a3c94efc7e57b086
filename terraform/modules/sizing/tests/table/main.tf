# The Rust tests read the same table of cases. The first case has all defaults.

locals {
  cases = jsondecode(file("${path.module}/../../../../../tests/it/sizing/cases.json"))
}

module "sizing" {
  source = "../.."
  count  = length(local.cases)
  sizing = merge(local.cases[0].sizing, local.cases[count.index].sizing)
}

output "differences" {
  value = [for i, case in local.cases : "${case.name}: ${module.sizing[i].needed} ${jsonencode(local.found[i])}" if case.needed != module.sizing[i].needed || jsonencode(case.findings) != jsonencode(local.found[i])]
}

output "backoff_differences" {
  value = [
    for i, case in local.cases : "${case.name}: ${jsonencode(module.sizing[i].backoff_warning)}"
    if case.backoff_warns != (module.sizing[i].backoff_warning != null)
  ]
}

locals {
  found = [for case in module.sizing : concat(keys(case.refused), keys(case.warned))]
}
