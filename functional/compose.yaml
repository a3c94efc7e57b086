# `make test` and `make test-extended` where neither Rust, Java nor the Google Cloud CLI is installed, only Docker:
#
#   docker compose -f functional/compose.yaml run --rm tests
#   docker compose -f functional/compose.yaml down --volumes
#
# The same world as functional/with-servers starts on a machine: its emulators and servers, with its addresses
# and options, and the tests beside them. All share one network namespace, so that the Pub/Sub emulator can push
# to the services that the tests start on 127.0.0.1. The tests stop and kill servers of their own, too: for
# those Redis, PostgreSQL, MariaDB and SeaweedFS are installed beside them.
#
# `orders` is the image of the Dockerfile, on the Datastore emulator, at port 8080 of that namespace:
#
#   docker compose -f functional/compose.yaml --profile orders up --build --wait orders
#   docker compose -f functional/compose.yaml exec network curl -i 127.0.0.1:8080/ -d '{"message":{"messageId":"1","data":"e30="}}'
#
# Checked by `make lint` against the schema; no engine has run it where this is tested. `version` is for
# docker-compose 1.29; newer ones say that they ignore it.

version: "2.4"

x-service: &service
  network_mode: service:network
  init: true

# Asked by the script that knows how; it takes no more than bash.
x-emulator: &emulator
  <<: *service
  image: gcr.io/google.com/cloudsdktool/google-cloud-cli:emulators
  volumes: [..:/pushonce:ro]
x-health: &health
  interval: 2s
  timeout: 5s
  retries: 60

services:
  network:
    image: gcr.io/google.com/cloudsdktool/google-cloud-cli:emulators
    command: sleep infinity
    init: true

  datastore:
    <<: *emulator
    command: >-
      gcloud beta emulators datastore start --project=pushonce --host-port=127.0.0.1:8081
      --use-firestore-in-datastore-mode --no-store-on-disk
    healthcheck:
      <<: *health
      test: [CMD, /pushonce/functional/servers/datastore-emulator, ready, "127.0.0.1:8081"]

  firestore:
    <<: *emulator
    command: >-
      gcloud beta emulators firestore start --project=pushonce --host-port=127.0.0.1:8082
      --database-mode=datastore-mode
    healthcheck:
      <<: *health
      test: [CMD, /pushonce/functional/servers/firestore-emulator, ready, "127.0.0.1:8082"]

  firestore-native:
    <<: *emulator
    command: >-
      gcloud beta emulators firestore start --project=pushonce --host-port=127.0.0.1:8083
      --rules=/pushonce/functional/servers/firestore.rules
    healthcheck:
      <<: *health
      test: [CMD, /pushonce/functional/servers/firestore-native, ready, "127.0.0.1:8083"]

  pubsub:
    <<: *emulator
    command: gcloud beta emulators pubsub start --project=pushonce --host-port=127.0.0.1:8085
    healthcheck:
      <<: *health
      test: [CMD, /pushonce/functional/servers/pubsub-emulator, ready, "127.0.0.1:8085"]

  redis:
    <<: *service
    image: redis:7-bookworm
    command: redis-server --bind 127.0.0.1 --port 6379 --save ''
    healthcheck:
      <<: *health
      test: [CMD, redis-cli, ping]

  postgres:
    <<: *service
    image: postgres:15-bookworm
    command: postgres -c listen_addresses=127.0.0.1 -c max_connections=200
    environment:
      POSTGRES_DB: pushonce
      POSTGRES_HOST_AUTH_METHOD: trust
    healthcheck:
      <<: *health
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres, --dbname=pushonce]

  mariadb:
    <<: *service
    image: mariadb:10.11
    command: mariadbd --bind-address=127.0.0.1 --skip-name-resolve --max-connections=200
    environment:
      MARIADB_DATABASE: pushonce
      MARIADB_ALLOW_EMPTY_ROOT_PASSWORD: "1"
    healthcheck:
      <<: *health
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]

  s3:
    <<: *service
    image: chrislusf/seaweedfs:4.48
    entrypoint: weed
    command: >-
      server -dir=/data -ip=127.0.0.1 -master.telemetry=false -volume.max=20 -master.volumeSizeLimitMB=64
      -filer -s3 -s3.port=8333
    environment:
      AWS_ACCESS_KEY_ID: test
      AWS_SECRET_ACCESS_KEY: test
    healthcheck:
      <<: *health
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8333/healthz"]

  tests:
    <<: *service
    image: rust:1.100-trixie
    depends_on:
      datastore: { condition: service_healthy }
      firestore: { condition: service_healthy }
      firestore-native: { condition: service_healthy }
      pubsub: { condition: service_healthy }
      redis: { condition: service_healthy }
      postgres: { condition: service_healthy }
      mariadb: { condition: service_healthy }
      s3: { condition: service_healthy }
    working_dir: /pushonce
    command: >-
      bash -c 'for server in redis postgres mariadb s3; do functional/servers/$$server install || exit; done; make test test-extended'
    environment:
      DATASTORE_EMULATOR_HOST: 127.0.0.1:8081
      PUSHONCE_TEST_FIRESTORE: 127.0.0.1:8082
      FIRESTORE_EMULATOR_HOST: 127.0.0.1:8083
      PUBSUB_EMULATOR_HOST: 127.0.0.1:8085
      PUSHONCE_TEST_REDIS: redis://127.0.0.1:6379
      PUSHONCE_TEST_POSTGRES: postgres://postgres@127.0.0.1:5432/pushonce
      PUSHONCE_TEST_MYSQL: mysql://root@127.0.0.1:3306/pushonce
      PUSHONCE_TEST_S3: http://test:test@127.0.0.1:8333
    volumes:
      - ..:/pushonce
      - target:/pushonce/target
      - registry:/usr/local/cargo/registry

  orders:
    <<: *service
    profiles: [orders]
    build: ..
    depends_on:
      datastore: { condition: service_healthy }
    environment:
      PORT: "8080"
      PUSHONCE_STORE: datastore://pushonce
      DATASTORE_EMULATOR_HOST: 127.0.0.1:8081

volumes:
  target:
  registry:
