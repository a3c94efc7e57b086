# Shared code for Google's emulators, which are Java programs that keep everything in memory.
#
# A script sets VARIABLE, COMPONENT and JAR, and defines `program JAR`, which prints the arguments for Java.
# shellcheck source-path=SCRIPTDIR source=server.bash
source "${BASH_SOURCE[0]%/*}/server.bash"

# Prints the folder of the Cloud SDK. If `gcloud` is a wrapper script, only the slow `gcloud info` knows it.
sdk() {
  local gcloud found
  gcloud=$(command -v gcloud) || return 1
  found=$(readlink -f "$gcloud")
  found=${found%/bin/gcloud}
  if [[ ! -d $found/platform ]]; then found=$(gcloud info --format='value(installation.sdk_root)' 2>/dev/null); fi
  printf '%s\n' "$found"
}

# Prints the newest jar, because some releases have their version in its name.
jar() {
  local sdk
  sdk=$(sdk) || return 1
  # shellcheck disable=SC2086 # the pattern is meant to expand
  printf '%s\n' "$sdk"/platform/$JAR | sort -V | tail -n 1
}

is_installed() { command -v java >/dev/null && [[ -e $(jar) ]]; }

set_up() { tool java && { [[ -e $(jar) ]] || tool emulators; }; }

# Prints the version from the SDK's list of components, or else from the jar's name.
version() {
  local found jar
  jar=$(jar)
  found=$(grep -ho '"version_string": *"[^"]*"' "$(sdk)/.install/$COMPONENT.snapshot.json" 2>/dev/null |
    head -n 1 | cut -d '"' -f 4) || true
  [[ -n $found ]] || found=$(grep -o '[0-9][0-9.]*[0-9]' <<<"${jar##*/}" | head -n 1) || true
  printf '%s\n' "${found:-unknown}"
}

url() { printf '127.0.0.1:%s\n' "$1"; }

run() {
  local directory=$1 port=$2 program heap=512m
  mapfile -t program < <(program "$(jar)")
  # The records of `make test-long` don't fit into the smaller heap.
  [[ -z ${PUSHONCE_TEST_LONG:-} ]] || heap=2g
  become "$(id -un)" java "-Xmx$heap" -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Duser.language=en \
    "-Djava.io.tmpdir=$directory" "${program[@]}" --host=127.0.0.1 --port="$port" "${@:3}"
}

# The emulators have no other health check.
ready() { get / '^Ok'; }

# An emulator's first write and read load its classes, which takes longer than a store waits for a call.
serves_entities() {
  local project=/v1/projects/warm-up key='{"path": [{"kind": "ready", "name": "ready"}]}'
  post "$1" $project:commit '{"mode": "NON_TRANSACTIONAL", "mutations": [{"upsert": {"key": '"$key"'}}]}' &&
    post "$1" $project:lookup '{"keys": ['"$key"']}' &&
    post "$1" $project:runQuery '{"query": {"kind": [{"name": "ready"}]}}'
}

serves_documents() {
  local documents='projects/warm-up/databases/(default)/documents'
  post "$1" "/v1/$documents:commit" '{"writes": [{"update": {"name": "'"$documents"'/ready/ready"}}]}' &&
    post "$1" "/v1/$documents:batchGet" '{"documents": ["'"$documents"'/ready/ready"]}' &&
    post "$1" "/v1/$documents:runQuery" '{"structuredQuery": {"from": [{"collectionId": "ready"}]}}'
}
