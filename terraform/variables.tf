# The inputs. Three are required; the defaults of the others are fit for production.

variable "project" {
  description = "The id of the project of the service, its topic and its subscription."
  type        = string
}

variable "project_number" {
  description = "The project's number. Null looks it up. Set it if the module has depends_on, which delays the lookup, so that Terraform replaces the grants for dead letters."
  type        = string
  default     = null

  validation {
    condition     = var.project_number == null || can(regex("^[0-9]+$", var.project_number))
    error_message = "project_number must be the project's number, not its id."
  }
}

variable "region" {
  description = "The region of the service, and of the database."
  type        = string
}

variable "image" {
  description = "The container's image, by digest. Null keeps the image that the service has: use that if Cloud Build deploys new images."
  type        = string

  validation {
    condition     = var.image == null || can(regex("^\\S+/\\S+$", var.image))
    error_message = "image must be the address of an image, such as REGION-docker.pkg.dev/PROJECT/REPOSITORY/IMAGE@sha256:DIGEST."
  }
}

variable "name" {
  description = "The name of the service. All other names begin with it."
  type        = string
  default     = "pushonce"
  nullable    = false

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{1,23}[a-z0-9]$", var.name))
    error_message = "name must have 3 to 25 characters: lower-case letters, digits and hyphens. It must begin with a letter and not end with a hyphen."
  }
}

variable "labels" {
  description = "Labels of the service, the topics and the subscriptions."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "enable_apis" {
  description = "Whether the module enables the APIs that it needs. They stay enabled after a destroy."
  type        = bool
  default     = true
  nullable    = false
}

variable "create_service_agents" {
  description = "Whether gcloud (with its beta component) creates the service agents of Pub/Sub and Eventarc and grants them their standard roles. A new project may not have them yet. They stay after a destroy."
  type        = bool
  default     = false
  nullable    = false
}

variable "deletion_protection" {
  description = "Whether Terraform refuses to delete the service, and Google the database."
  type        = bool
  default     = true
  nullable    = false
}

# --- The push -----------------------------------------------------------------------------------------

variable "trigger" {
  description = "What delivers the messages: pubsub (a push subscription) or eventarc (a trigger, which makes its own subscription). A change deletes the subscription with the messages that wait in it."
  type        = string
  default     = "pubsub"
  nullable    = false

  validation {
    condition     = contains(["pubsub", "eventarc"], var.trigger)
    error_message = "trigger must be pubsub or eventarc."
  }
}

variable "path" {
  description = "The path of the service that takes the pushes."
  type        = string
  default     = "/"
  nullable    = false

  validation {
    condition     = startswith(var.path, "/")
    error_message = "path must begin with a slash."
  }
}

variable "routes" {
  description = "Several paths instead of one, by the names of their topics: { orders = \"/orders\", status = \"/status\" }. The name of the service comes before these names. With topic, every path gets the messages of that topic."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = alltrue([for name, path in var.routes : can(regex("^[a-z][a-z0-9-]*[a-z0-9]$", name)) && name != "dead-letter" && startswith(path, "/")])
    error_message = "routes must be like { orders = \"/orders\" }: a name of lower-case letters, digits and hyphens, which isn't dead-letter, and a path that begins with a slash."
  }
  validation {
    condition     = length(var.routes) == 0 || var.path == "/"
    error_message = "Set path or routes, not both."
  }
  validation {
    condition     = length(var.routes) <= 1 || var.trigger == "pubsub"
    error_message = "Eventarc has one route here: use path, or trigger = pubsub."
  }
}

variable "topic" {
  description = "An existing topic, as projects/PROJECT/topics/TOPIC. Write it out instead of referencing a resource, because it must be known when Terraform plans. Null makes a new topic. A change makes a new subscription, and the messages that wait in the old one are lost."
  type        = string
  default     = null

  validation {
    condition     = var.topic == null || can(regex("^projects/[^/]+/topics/[^/]+$", var.topic))
    error_message = "topic must be projects/PROJECT/topics/TOPIC."
  }
}

variable "payload" {
  description = "wrapped: JSON with the message inside. unwrapped: the data alone, with the rest in headers."
  type        = string
  default     = "wrapped"
  nullable    = false

  validation {
    condition     = contains(["wrapped", "unwrapped"], var.payload)
    error_message = "payload must be wrapped or unwrapped."
  }
  validation {
    condition     = var.payload == "wrapped" || var.trigger == "pubsub"
    error_message = "Eventarc can't send an unwrapped payload: use wrapped, or trigger = pubsub."
  }
}

variable "filter" {
  description = "Which messages are delivered, in Pub/Sub's filter syntax. A change makes a new subscription, and the messages that wait in the old one are lost."
  type        = string
  default     = null

  validation {
    condition     = var.filter == null || var.trigger == "pubsub"
    error_message = "Eventarc can't filter by attributes: use trigger = pubsub."
  }
}

variable "ordering" {
  description = "Whether messages with the same ordering key are delivered in order. A refused message then holds back the later ones. A change makes a new subscription, and the messages that wait in the old one are lost."
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = !var.ordering || var.trigger == "pubsub"
    error_message = "Eventarc can't order messages: use trigger = pubsub."
  }
}

variable "eventarc_subscription" {
  description = "How Eventarc's subscription gets the numbers of this module: gcloud (which runs on the machine that runs Terraform), or none."
  type        = string
  default     = "gcloud"
  nullable    = false

  validation {
    condition     = contains(["gcloud", "none"], var.eventarc_subscription)
    error_message = "eventarc_subscription must be gcloud or none."
  }
}

variable "receiver" {
  description = "Whether the service keeps its dead letters itself, so that the CLI lists and redrives them. It then needs a receiver at /dead-letters, which in the proxy is a route with receive-dead-letters: see docs/failures.md."
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = !var.receiver || var.dead_letter_project == null
    error_message = "receiver = true needs the dead letters in the service's project."
  }
  validation {
    condition     = var.receiver && var.proxy_routes != null ? strcontains(var.proxy_routes, "receive-dead-letters") : true
    error_message = "receiver = true needs a route in proxy_routes with path = \"/dead-letters\" and receive-dead-letters = true."
  }
}

variable "dead_letter_project" {
  description = "The project of the dead-letter topic and its subscription. The APIs of Pub/Sub and Monitoring must be enabled there. Null: the service's project."
  type        = string
  default     = null
}

# --- Who may push -------------------------------------------------------------------------------------

variable "auth" {
  description = "platform verifies the push token's signature if it has one, and accepts a token whose signature Cloud Run has removed; the service must be private. verify requires a valid signature, on a private or a public service."
  type        = string
  default     = "platform"
  nullable    = false

  validation {
    condition     = contains(["platform", "verify"], var.auth)
    error_message = "auth must be platform or verify."
  }
}

variable "public" {
  description = "Whether Cloud Run lets in every request: no, all-users (by a grant), or check-disabled (if your organisation forbids that grant)."
  type        = string
  default     = "no"
  nullable    = false

  validation {
    condition     = contains(["no", "all-users", "check-disabled"], var.public)
    error_message = "public must be no, all-users or check-disabled."
  }
  validation {
    condition     = var.public == "no" || var.auth == "verify"
    error_message = "With auth = platform the service accepts a token without a signature. Cloud Run checks no token for a public service, so anybody could push. Set public = no or auth = verify."
  }
}

variable "audience" {
  description = "The audience of the push token. Any text will do, because it is only compared. Null: a name made from the service, region and project."
  type        = string
  default     = null
}

variable "more_audiences" {
  description = "More audiences that the service accepts. With Eventarc, copy the output eventarc_audience here."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "more_push_accounts" {
  description = "E-mails of other subscriptions' service accounts that may push to this service."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "grant_token_creator" {
  description = "Whether to let Pub/Sub's service agent make tokens for the push account. Needed only if Pub/Sub was enabled in the project before 8 April 2021."
  type        = bool
  default     = false
  nullable    = false
}

variable "ingress" {
  description = "Where requests may come from: all, or internal (Pub/Sub, Eventarc and other callers of the same project or VPC Service Controls perimeter)."
  type        = string
  default     = "all"
  nullable    = false

  validation {
    condition     = contains(["all", "internal"], var.ingress)
    error_message = "ingress must be all or internal."
  }
}

# --- The service --------------------------------------------------------------------------------------

variable "cpu" {
  description = "The CPUs of the service's container."
  type        = number
  default     = 1
  nullable    = false
}

variable "memory_mib" {
  description = "The memory of the service's container, in MiB."
  type        = number
  default     = 512
  nullable    = false

  validation {
    condition     = var.memory_mib >= 2 * var.body_budget_mib
    error_message = "memory_mib is ${var.memory_mib}: expected at least twice body_budget_mib, which is ${var.body_budget_mib}. Raise the memory."
  }
  validation {
    condition     = var.memory_mib >= 512 || (!var.detached_work && var.execution_environment == "gen1")
    error_message = "memory_mib must be at least 512, except in gen1 without detached_work."
  }
}

variable "body_budget_mib" {
  description = "How much memory message bodies may take at once, in MiB. If you change it, set the layer's body_budget to the same."
  type        = number
  default     = 256
  nullable    = false
}

variable "concurrency" {
  description = "How many requests an instance takes at once: 40 if handlers mostly wait, 1 if they compute."
  type        = number
  default     = 40
  nullable    = false
}

variable "min_instances" {
  description = "The instances that are always there."
  type        = number
  default     = 0
  nullable    = false
}

variable "max_instances" {
  description = "The most instances of a revision. Their CPUs together must fit the region's quota. If they are too few, Cloud Run answers 429 or 500, and each such answer costs a delivery attempt."
  type        = number
  default     = 20
  nullable    = false
}

variable "service_max_instances" {
  description = "The most instances of all revisions together, set by gcloud (with its beta component). The lower of this and max_instances applies. Null leaves the service's limit as it is; Cloud Run may choose a low one in a new project."
  type        = number
  default     = null

  validation {
    condition     = var.service_max_instances == null || can(regex("^[1-9][0-9]*$", var.service_max_instances))
    error_message = "service_max_instances must be a whole number of at least 1."
  }
}

variable "execution_environment" {
  description = "gen1 starts faster; gen2 has full Linux."
  type        = string
  default     = "gen1"
  nullable    = false

  validation {
    condition     = contains(["gen1", "gen2"], var.execution_environment)
    error_message = "execution_environment must be gen1 or gen2."
  }
}

variable "detached_work" {
  description = "Whether instances have CPU while no request is active. Handlers then go on after their caller has hung up. Instances are billed all the time. Set min_instances too; Cloud Run may still stop an instance that has no request."
  type        = bool
  default     = false
  nullable    = false
}

variable "pushonce_run" {
  description = "Whether the image's command is `pushonce run -- COMMAND`. The proxy and the service then share one container, with its CPUs, memory and variables."
  type        = bool
  default     = false
  nullable    = false
}

variable "sidecar" {
  description = "Whether `pushonce proxy` runs as a second container in front of the service, for a service in any language. The service then listens on $PORT, which is 3000."
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = var.sidecar == (var.proxy_image != null) && (!var.sidecar || var.proxy_routes != null)
    error_message = "sidecar = true needs proxy_image and proxy_routes, and proxy_image needs sidecar = true."
  }
  validation {
    condition     = !(var.pushonce_run && var.sidecar)
    error_message = "Set pushonce_run or sidecar, not both: `pushonce run` includes the proxy."
  }
  validation {
    condition     = var.proxy_routes == null || var.sidecar || var.pushonce_run
    error_message = "proxy_routes needs pushonce_run = true or sidecar = true."
  }
  validation {
    condition     = !var.sidecar || var.image != null
    error_message = "With a sidecar, Terraform must deploy each image: set image."
  }
}

variable "proxy_image" {
  description = "The image of `pushonce proxy`, by digest. The Dockerfile's target `proxy` makes it."
  type        = string
  default     = null
}

variable "proxy_cpu" {
  description = "The CPUs of the sidecar, such as 0.5. By default it gets as many as the service, which doubles the instance's CPUs."
  type        = number
  default     = null

  validation {
    condition     = var.proxy_cpu == null ? true : var.sidecar && ((var.proxy_cpu >= 0.08 && var.proxy_cpu <= 1) || contains([2, 4, 6, 8], var.proxy_cpu))
    error_message = "proxy_cpu needs sidecar = true, and must be from 0.08 to 1, or 2, 4, 6 or 8."
  }
}

variable "proxy_memory_mib" {
  description = "The memory of the sidecar, in MiB. By default it gets as much as the service. With 512 it has room for its budget of bodies."
  type        = number
  default     = null

  validation {
    condition     = var.proxy_memory_mib == null ? true : var.sidecar && var.proxy_memory_mib >= 128
    error_message = "proxy_memory_mib needs sidecar = true, and must be at least 128."
  }
}

variable "proxy_routes" {
  description = "The proxy's routes, as the text of its file: see docs/any-language.md. With pushonce_run, leave it null if the image's command has --routes, which overrides it, or the options of a route."
  type        = string
  default     = null
}

variable "environment" {
  description = "More environment variables of the service, and of its proxy, such as PUSHONCE_PASS_THROUGH."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "secret_environment" {
  description = "Environment variables from Secret Manager, by name: { API_KEY = { secret = \"projects/PROJECT/secrets/SECRET\" } }. The module grants access. The secrets must be known when Terraform plans."
  type = map(object({
    secret  = string
    version = optional(string, "latest")
  }))
  default  = {}
  nullable = false

  validation {
    condition     = alltrue([for source in values(var.secret_environment) : can(regex("^projects/[^/]+/secrets/[^/]+$", source.secret))])
    error_message = "Each secret of secret_environment must be projects/PROJECT/secrets/SECRET."
  }
}

variable "secret_files" {
  description = "Files from Secret Manager, by absolute path, in the form of secret_environment. Each needs its own directory, and hides what the image has there."
  type = map(object({
    secret  = string
    version = optional(string, "latest")
  }))
  default  = {}
  nullable = false

  validation {
    condition     = alltrue([for source in values(var.secret_files) : can(regex("^projects/[^/]+/secrets/[^/]+$", source.secret))])
    error_message = "Each secret of secret_files must be projects/PROJECT/secrets/SECRET."
  }
  validation {
    condition     = alltrue([for path in keys(var.secret_files) : can(regex("^(/[^/:]+){2,}$", path)) && !can(regex("^/(cloudsql|dev|proc|sys)/", path))])
    error_message = "Each path of secret_files must be like /secrets/redis/ca.pem: absolute, in a directory, and outside /cloudsql, /dev, /proc and /sys."
  }
  validation {
    condition     = length(distinct([for path in keys(var.secret_files) : dirname(path)])) == length(var.secret_files)
    error_message = "Cloud Run mounts one secret in a directory. Give each path of secret_files its own."
  }
}

variable "cloud_sql_instances" {
  description = "Connection names (PROJECT:REGION:INSTANCE) of Cloud SQL instances of one project. Each gets a socket at /cloudsql/NAME, and the service gets roles/cloudsql.client on that project."
  type        = list(string)
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for name in var.cloud_sql_instances : can(regex("^([^:/ ]+:){2,3}[^:/ ]+$", name))])
    error_message = "cloud_sql_instances must be connection names: PROJECT:REGION:INSTANCE."
  }
  validation {
    condition     = length(distinct([for name in var.cloud_sql_instances : replace(name, "/:[^:]+:[^:]+$/", "")])) <= 1
    error_message = "cloud_sql_instances must all be in one project. Reach others by their private IP, with network."
  }
}

variable "service_roles" {
  description = "More roles of the service's account on the project, granted before a revision starts. Leave out those that the module grants itself."
  type        = list(string)
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for role in var.service_roles : can(regex("^((projects|organizations)/[^/]+/)?roles/[^/]+$", role))])
    error_message = "service_roles must be like roles/pubsub.publisher or projects/PROJECT/roles/ROLE."
  }
}

variable "publish_topics" {
  description = "The topics that the service or its proxy publishes to, such as those of publish, enqueue and dead-letters, as projects/PROJECT/topics/TOPIC. The module grants roles/pubsub.publisher on each. They must be known when Terraform plans. Null is [] with a warning if proxy_routes publishes."
  type        = list(string)
  default     = null

  validation {
    condition     = alltrue([for topic in coalesce(var.publish_topics, []) : can(regex("^projects/[^/]+/topics/[^/]+$", topic))])
    error_message = "Each of publish_topics must be projects/PROJECT/topics/TOPIC."
  }
}

variable "grant_wait_seconds" {
  description = "How long an apply that gives the service a new grant waits before it deploys. The startup probe waits up to 600 s more."
  type        = number
  default     = 180
  nullable    = false

  validation {
    condition     = can(regex("^[0-9]+$", var.grant_wait_seconds))
    error_message = "grant_wait_seconds must be a whole number of at least 0."
  }
}

variable "startup_probe_path" {
  description = "The path of the startup probe. Set /healthz/startup, which passes once the store has responded. The default does the same in older images, which lack that path, but Google doesn't document a query in a probe. With /healthz, instances also start during an outage of the store."
  type        = string
  default     = "/healthz?startup"
  nullable    = false

  validation {
    condition     = startswith(var.startup_probe_path, "/")
    error_message = "startup_probe_path must begin with a slash."
  }
}

variable "redeploy" {
  description = "Raise it to deploy a new revision although nothing else has changed, such as after a failed revision or a new version of a secret."
  type        = number
  default     = 0
  nullable    = false

  validation {
    condition     = can(regex("^[0-9]+$", var.redeploy))
    error_message = "redeploy must be a whole number of at least 0."
  }
}

variable "log_filter" {
  description = "RUST_LOG of the service. Eight alerts read these logs: with error there is no attempts-running-out, and with off there are none. The dashboard's counts need info."
  type        = string
  default     = "info"
  nullable    = false
}

variable "network" {
  description = "A VPC network through which the service reaches private addresses, such as Memorystore's."
  type = object({
    network    = string
    subnetwork = string
  })
  default = null
}

variable "timers" {
  description = "Set it to {} for routes with timers or deferred. It creates their Cloud Tasks queue, with its grants and alerts. wakes_per_second is an average: Cloud Tasks allows bursts. An entry in consumers gives the route with that consumer name a queue of its own, with a rate and a limit of wakes at once across all instances. The queues without that concurrency share what the others leave of half the service's request slots, and get at least one each. region is for a service in a region without Cloud Tasks, and queue_name replaces NAME-timers."
  type = object({
    wakes_per_second = optional(number, 100)
    region           = optional(string)
    queue_name       = optional(string)
    consumers = optional(map(object({
      wakes_per_second = optional(number, 100)
      concurrency      = optional(number)
    })), {})
  })
  default = null

  validation {
    condition     = var.timers == null ? true : alltrue([for rate in concat([var.timers.wakes_per_second], values(var.timers.consumers)[*].wakes_per_second) : rate > 0 && rate <= 500])
    error_message = "timers.wakes_per_second: expected more than 0 and at most 500, the limit of Cloud Tasks."
  }
  validation {
    condition     = var.timers == null ? true : alltrue([for queue in var.timers.consumers : can(regex("^[1-9][0-9]*$", coalesce(queue.concurrency, 1))) && coalesce(queue.concurrency, 1) <= 5000])
    error_message = "timers.consumers: expected a concurrency from 1 to 5000, the limit of Cloud Tasks."
  }
  validation {
    condition     = var.timers == null ? true : alltrue([for name in keys(var.timers.consumers) : can(regex("^[A-Za-z0-9._-]{1,64}$", name))])
    error_message = "timers.consumers: expected consumer names as its keys, such as builds, and no paths."
  }
  validation {
    condition     = var.timers == null ? true : var.timers.queue_name == null || can(regex("^[A-Za-z0-9-]{1,60}$", var.timers.queue_name))
    error_message = "timers.queue_name: expected up to 60 letters, digits and hyphens."
  }
}

variable "console" {
  description = "Runs the console as a second service, behind IAP. image is the proxy's, from the Dockerfile's target `proxy`. readers are IAM principals, such as group:support@example.com. writers are the email addresses of people who may also replay, redrive, reset and discard. Both lists must be known when Terraform plans."
  type = object({
    image   = string
    readers = optional(list(string), [])
    writers = optional(list(string), [])
  })
  default = null

  validation {
    condition     = var.console == null ? true : can(regex("^\\S+/\\S+$", var.console.image))
    error_message = "console.image must be the address of an image, such as REGION-docker.pkg.dev/PROJECT/REPOSITORY/pushonce@sha256:DIGEST."
  }
  validation {
    condition     = var.console == null ? true : alltrue([for member in var.console.readers : can(regex("^((user|group):[^@\\s]+@|domain:)[^@\\s]+$", member))])
    error_message = "Each of console.readers must be user:EMAIL, group:EMAIL or domain:DOMAIN."
  }
  validation {
    condition     = var.console == null ? true : alltrue([for address in var.console.writers : can(regex("^[^@:,\\s]+@[^@:,\\s]+$", address))])
    error_message = "Each of console.writers must be a person's email address, without a prefix such as user:. A group can't write, because IAP tells the console only who the person is."
  }
}

# --- The store ----------------------------------------------------------------------------------------

variable "store" {
  description = "The address of an existing store, such as redis://HOST, datastore://PROJECT/DATABASE or firestore://PROJECT/DATABASE?collection=NAME. If this and store_secret are null, the module makes a Datastore database."
  type        = string
  default     = null

  validation {
    # A password can stand in `user:password@` or in a parameter. An escaped parameter name is refused, because it could
    # hide one.
    condition     = var.store == null || !can(regex("(?i)://[^/?#]*(:|%3a)[^/?#]*@|[?&](pass|password|[^=&]*[%\\s][^=&]*)=", var.store))
    error_message = "This address has a password, and everybody who may look at the service could read it. Put the address into Secret Manager and set store_secret."
  }
  validation {
    condition     = var.store == null || !can(regex("^firestore://[^/?]*/?(\\?.*)?$", var.store))
    error_message = "Name the database, as in firestore://PROJECT/DATABASE. Create one for the keys, because an app's security rules can open its own to clients. If the keys are in the default database already, write firestore://PROJECT/(default)."
  }
  validation {
    condition     = var.store == null || var.store_secret == null
    error_message = "Set store or store_secret, not both."
  }
}

variable "grant_store_access" {
  description = "Whether the module grants access to the datastore://, firestore:// or gs:// store in `store`, enables its API, and sets the TTL policy and Firestore's index exemption. Terraform then needs the right to do so. The grant covers the whole database, because IAM can't limit it to a collection. The module never creates or deletes that database. Null is false with a warning."
  type        = bool
  default     = null

  validation {
    condition     = var.grant_store_access != true || can(regex("^(gs://[^/?]+.*|datastore://[\\w.:-]+(/([a-z0-9-]*|\\(default\\)))?([?&](namespace=[\\w.-]*|kind=[\\w.-]+))*|firestore://[\\w.:-]+(/([a-z0-9-]*|\\(default\\)))?(\\?collection=[\\w.-]{1,100})?)$", var.store))
    error_message = "grant_store_access needs store = gs://BUCKET/PREFIX, datastore://PROJECT/DATABASE or firestore://PROJECT/DATABASE?collection=NAME, with only letters, digits, dots, underscores and hyphens in a kind or a collection, and at most 100 in a collection. These URLs have no password, so move them from store_secret to store."
  }
  validation {
    # An exemption on __default__ would remove the indexes of every collection in the database.
    condition     = var.grant_store_access != true || !can(regex("\\?collection=(__.*__|\\.\\.?|-)$", var.store))
    error_message = "The collection in store has a name that Firestore reserves: a dot, two dots, a hyphen or __NAME__. Choose another."
  }
}

variable "firestore_edition" {
  description = "The edition of the firestore:// database in `store`: standard or enterprise. Enterprise has no automatic indexes, so it gets no index exemption."
  type        = string
  default     = "standard"
  nullable    = false

  validation {
    condition     = contains(["standard", "enterprise"], var.firestore_edition)
    error_message = "firestore_edition must be standard or enterprise."
  }
  validation {
    condition     = var.firestore_edition != "enterprise" || can(regex("^firestore://", var.store))
    error_message = "firestore_edition describes an existing database. Set store = firestore://PROJECT/DATABASE, or remove firestore_edition."
  }
}

variable "store_secret" {
  description = "The secret that has the store's address, as projects/PROJECT/secrets/SECRET."
  type        = string
  default     = null

  validation {
    condition     = var.store_secret == null || can(regex("^projects/[^/]+/secrets/[^/]+$", var.store_secret))
    error_message = "store_secret must be projects/PROJECT/secrets/SECRET."
  }
}

variable "store_secret_version" {
  description = "The version of the secret. With latest, only new instances see a new version."
  type        = string
  default     = "latest"
  nullable    = false
}

variable "database_location" {
  description = "The location of the database: a region, or a multi-region such as eur3. Null: the service's region. It can't be changed later."
  type        = string
  default     = null

  validation {
    condition     = var.database_location == null || !can(regex("^firestore://", var.store))
    error_message = "database_location is for a database that the module creates, but store names an existing Firestore database. Remove one of them."
  }
}

variable "ttl_policy" {
  description = "How the policy that deletes expired records is set: gcloud (which runs on the machine that runs Terraform), terraform (google_firestore_field, which Datastore mode and Enterprise edition refuse today), or none. A firestore:// database in Standard edition needs no gcloud, and uses terraform unless this is none."
  type        = string
  default     = "gcloud"
  nullable    = false

  validation {
    condition     = contains(["gcloud", "terraform", "none"], var.ttl_policy)
    error_message = "ttl_policy must be gcloud, terraform or none."
  }
}

# --- The times ----------------------------------------------------------------------------------------

variable "sizing" {
  description = "The times of the service and of its subscription. The plan warns if a healthy message could run out of delivery attempts."
  type = object({
    lease_seconds         = optional(number, 30)     # how long a crashed holder keeps its key
    time_limit_seconds    = optional(number)         # how long a handler may run; by default 30 s less than its request, or 900 with detached_work
    ttl_seconds           = optional(number)         # how long a done key is remembered; by default the longer of 7 days and the retention
    ack_deadline_seconds  = optional(number, 600)    # how long Pub/Sub waits for the answer to a push
    min_backoff_seconds   = optional(number, 10)     # the pause after the first failed delivery
    max_backoff_seconds   = optional(number, 600)    # the longest pause between two deliveries
    max_delivery_attempts = optional(number)         # after how many failures a message is dead-lettered; by default 100, or as many as fit the retention
    retention_seconds     = optional(number, 604800) # how long an unacked message is kept
  })
  default  = {}
  nullable = false
}

variable "request_timeout_seconds" {
  description = "Cloud Run's request timeout. Without detached_work, the plan warns unless sizing.time_limit_seconds is below it."
  type        = number
  default     = 570
  nullable    = false
}

# --- Alerts and the dashboard -------------------------------------------------------------------------------------------

variable "alerts" {
  description = "Whether to make the alerts."
  type        = bool
  default     = true
  nullable    = false
}

variable "dashboard" {
  description = "Whether to make the dashboard. With alerts, it also charts runs and stopped duplicates by consumer, from two log-based metrics."
  type        = bool
  default     = true
  nullable    = false
}

variable "notification_channels" {
  description = "Who gets the alerts, as projects/PROJECT/notificationChannels/ID. Required unless alerts = false."
  type        = list(string)
  default     = []
  nullable    = false

  validation {
    condition     = !var.alerts || length(var.notification_channels) > 0
    error_message = "The alerts would notify nobody, and a dead letter is deleted after 31 days. Set notification_channels to the name of a google_monitoring_notification_channel, or set alerts = false."
  }
}

variable "dead_letter_notification_channels" {
  description = "The same for the alert in dead_letter_project, because a channel serves only one project."
  type        = list(string)
  default     = []
  nullable    = false

  validation {
    condition     = !var.alerts || coalesce(var.dead_letter_project, var.project) == var.project || length(var.dead_letter_notification_channels) > 0
    error_message = "The alert in dead_letter_project would notify nobody. Set dead_letter_notification_channels to a channel of that project, or set alerts = false."
  }
}

variable "runbook_url" {
  description = "The address of your copy of docs/runbook.md. Each alert links to its heading there."
  type        = string
  default     = "docs/runbook.md"
  nullable    = false
}
