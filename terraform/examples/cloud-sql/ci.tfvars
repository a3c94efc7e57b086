# Values for tests of the example, which deploy nothing.
project  = "offline-project"
region   = "europe-west1"
image    = "europe-west1-docker.pkg.dev/offline-project/images/orders@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
password = "only for tests"
email    = "operators@example.com"
