# Tests and builds a commit, deploys it without traffic, checks it, and then gives it the traffic:
#
#   gcloud builds submit --config cloudbuild.yaml --substitutions=_SERVICE=orders,_REGION=europe-west1
#
# To make the service, build with `_ROLL_OUT=no`, and run `terraform apply` with the printed image. Later apply with
# `image = null`, or Terraform brings that image back. Or keep `_ROLL_OUT=no` and let Terraform deploy each image; then
# only the startup probe checks it. A plan with `revision -> null` is harmless.
#
# A failed build can leave the traffic at a named revision, and Terraform's next revision would get none. Before you
# apply, let a build succeed, or move the traffic:
#
#   gcloud run services update-traffic SERVICE --region=REGION --to-latest    # to go back: --to-revisions=REVISION=100
#
# A new or trial project may have no quota for the machine type. Then delete `machineType` below; the timeouts allow for
# the default machine. If the tests and the build together exhaust its memory, let `build` wait for `test`.
#
# First enable the Cloud Build API, and create a service account `build` and a Docker repository `cache`.
#
# _BUILD_ACCOUNT needs
#   roles/logging.logWriter                      on the project
#   roles/storage.objectViewer                   on the source's bucket, unless a trigger starts the build
#   roles/artifactregistry.writer                on both repositories
#   roles/run.developer, roles/run.invoker       on the service
#   roles/iam.serviceAccountUser                 on the service's account
#   roles/iam.serviceAccountOpenIdTokenCreator   on itself, to call the service

steps:
  # These tests need no server and no tool but Rust. `.ci/run` runs all tests.
  - id: test
    name: ${_RUST_IMAGE}
    waitFor: ["-"]
    timeout: 3600s
    entrypoint: cargo
    args: [test, --locked, --workspace, --exclude, functional]

  # `mode=max` also caches the compiled dependencies. Images are named by digest, because a tag can move.
  - id: build
    name: gcr.io/cloud-builders/docker
    waitFor: ["-"]
    timeout: 5400s
    entrypoint: bash
    args:
      - -euo
      - pipefail
      - -c
      - |
        # Empty unless a trigger starts the build.
        revision=${COMMIT_SHA}
        # The builder image doesn't promise a buildx with attestations.
        if [[ $$(docker buildx build --help 2>&1) != *--sbom* ]]; then
          mkdir -p ~/.docker/cli-plugins
          docker cp "$$(docker create ${_BUILDX_IMAGE} /buildx):/buildx" ~/.docker/cli-plugins/docker-buildx
        fi
        by_digest() {
          local digest
          digest=$$(docker buildx imagetools inspect "$$1" | awk '$$1 == "Digest:" && !found++ { print $$2 }')
          [[ $$digest == sha256:* ]] || { echo "$$1 has no digest" >&2; return 1; }
          printf '%s' "$${1%@*}@$$digest"
        }
        rust=$$(by_digest ${_RUST_IMAGE})
        runtime=$$(by_digest ${_RUNTIME_IMAGE})
        echo "built on $$rust and $$runtime"
        docker buildx create --use --driver docker-container
        docker buildx build . --push --tag ${_IMAGE}:${BUILD_ID} --metadata-file /workspace/image.json \
          --build-arg RUST_IMAGE="$$rust" --build-arg RUNTIME_IMAGE="$$runtime" \
          --build-arg FEATURES=${_FEATURES} --build-arg REVISION="$${revision:-unknown}" \
          --cache-from type=registry,ref=${_CACHE} --cache-to type=registry,ref=${_CACHE},mode=max \
          --sbom=true --provenance=mode=max
        digest=$$(grep -o '"containerimage.digest": *"sha256:[0-9a-f]*"' /workspace/image.json | grep -o 'sha256:[0-9a-f]*')
        printf '%s' "${_IMAGE}@$$digest" | tee /workspace/image

  # Fails if the revision can't start, or, with the module's startup probe, can't use its store.
  - id: deploy
    name: ${_GCLOUD_IMAGE}
    waitFor: [test, build]
    # Longer than the startup probe, whose failure has the cause.
    timeout: 900s
    entrypoint: bash
    args:
      - -euo
      - pipefail
      - -c
      - |
        case ${_ROLL_OUT} in yes) ;; no) exit 0 ;; *) echo "_ROLL_OUT is yes or no"; exit 1 ;; esac
        gcloud run services update ${_SERVICE} --region=${_REGION} --image="$$(cat /workspace/image)" \
          --no-traffic --tag=candidate --quiet --format='value(status.latestCreatedRevisionName)' | tee /workspace/revision

  # Google's front end keeps /healthz, and a push would raise an alert. For a service with internal ingress, build in a
  # private pool of its network.
  - id: smoke
    name: ${_GCLOUD_IMAGE}
    timeout: 120s
    entrypoint: bash
    args:
      - -euo
      - pipefail
      - -c
      - |
        case ${_ROLL_OUT} in yes) ;; no) exit 0 ;; *) echo "_ROLL_OUT is yes or no"; exit 1 ;; esac
        url=$$(gcloud run services describe ${_SERVICE} --region=${_REGION} --format='value(status.url)')
        # Cloud Run doesn't accept the tag's address as audience.
        token=$$(gcloud auth print-identity-token --audiences="$$url")
        curl -sSf --retry 5 --retry-all-errors --max-time 10 -H "Authorization: Bearer $$token" \
          "https://candidate---$${url#https://}/health"

  # Fails if there is a newer revision, which this build has not checked.
  - id: shift
    name: ${_GCLOUD_IMAGE}
    timeout: 300s
    entrypoint: bash
    args:
      - -euo
      - pipefail
      - -c
      - |
        case ${_ROLL_OUT} in yes) ;; no) exit 0 ;; *) echo "_ROLL_OUT is yes or no"; exit 1 ;; esac
        latest=$$(gcloud run services describe ${_SERVICE} --region=${_REGION} --format='value(status.latestReadyRevisionName)')
        [[ $$latest == "$$(cat /workspace/revision)" ]] || { echo "the latest revision is now $$latest"; exit 1; }
        gcloud run services update-traffic ${_SERVICE} --region=${_REGION} --to-latest --remove-tags=candidate --quiet

timeout: 10200s
serviceAccount: projects/${PROJECT_ID}/serviceAccounts/${_BUILD_ACCOUNT}
substitutions:
  _SERVICE: orders
  _REGION: europe-west1
  _ROLL_OUT: "yes"
  _REPOSITORY: services
  # Its tags can't be immutable, because each build moves one.
  _CACHE_REPOSITORY: cache
  _IMAGE: ${_REGION}-docker.pkg.dev/${PROJECT_ID}/${_REPOSITORY}/${_SERVICE}
  _CACHE: ${_REGION}-docker.pkg.dev/${PROJECT_ID}/${_CACHE_REPOSITORY}/${_SERVICE}:latest
  _BUILD_ACCOUNT: build@${PROJECT_ID}.iam.gserviceaccount.com
  # The image's stores: features of examples/orders/Cargo.toml.
  _FEATURES: datastore
  # To keep the same bases, put the digests here that a build prints.
  _RUST_IMAGE: rust:1.100-trixie
  _RUNTIME_IMAGE: gcr.io/distroless/cc-debian13:nonroot
  _BUILDX_IMAGE: docker/buildx-bin:0.17.1
  _GCLOUD_IMAGE: gcr.io/google.com/cloudsdktool/google-cloud-cli:slim
options:
  # A build with its own account has no bucket for logs.
  logging: CLOUD_LOGGING_ONLY
  dynamicSubstitutions: true
  machineType: E2_HIGHCPU_8
