# Shared code of the server scripts. Each script knows one server, and has these commands:
#
#   functional/servers/NAME variable                  the environment variable in which the tests find the server
#   functional/servers/NAME check                     fails if the server is missing
#   functional/servers/NAME install                   installs the server if it is missing
#   functional/servers/NAME version
#   functional/servers/NAME url PORT                  the value for the variable
#   functional/servers/NAME run DIRECTORY PORT [OPTION..]
#   functional/servers/NAME ready URL                 whether the server answers at this URL
#
# `run` stays in the foreground, listens on 127.0.0.1, and keeps all data in DIRECTORY, whose parents every user
# must be able to enter. A second run with the same directory and port is a restart. SIGTERM, SIGKILL and the death
# of the parent end the server with all its processes.
#
# A script sets VARIABLE, defines `is_installed`, `set_up`, `version`, `url`, `run` and `ready`,
# and ends with `serve "$@"`. `ready` gets the connection as descriptor 3.

ROOT=$(cd "${BASH_SOURCE[0]%/*}/../.." && pwd)
PATH=$ROOT/target/tools/bin:$PATH:/usr/sbin

serve() {
  local command=${1:-}
  shift || true
  case $command in
    variable) printf '%s\n' "$VARIABLE" ;;
    check) is_installed || { echo "run $0 install" >&2; return 1; } ;;
    install) is_installed || { set_up >&2 && is_installed; } ;;
    version | url) "$command" "$@" ;;
    run) run "$(mkdir -p "$1" && cd "$1" && pwd -P)" "${@:2}" ;;
    ready) connect "$1" && ready "$1" ;;
    *)
      sed -n '3,9s/^# *//p' "${BASH_SOURCE[0]}" >&2
      return 2
      ;;
  esac
}

tool() { "$ROOT/functional/tool" "$1"; }

# Runs a command as this user if we are root, because some servers refuse to run as root.
as() {
  local user=$1
  shift
  if [[ $(id -u) == 0 ]]; then set -- setpriv --reuid "$user" --regid "$user" --init-groups "$@"; fi
  "$@"
}

# Replaces this script with the server, run as this user. The server ends with its parent.
become() {
  local user=$1 bound=()
  shift
  if command -v setpriv >/dev/null; then bound=(setpriv --pdeathsig KILL); fi
  # A later change of user would clear the death signal, so the same command does both.
  if [[ $(id -u) == 0 && $user != root ]]; then bound+=(--reuid "$user" --regid "$(id -g "$user")" --init-groups); fi
  exec "${bound[@]}" "$@"
}

# Prints host and port of a URL or of host:port.
place() {
  local rest=${1#*://}
  rest=${rest%%/*}
  rest=${rest##*@}
  [[ $rest == *:* ]] || return 1
  local host=${rest%:*}
  host=${host#[}
  printf '%s %s\n' "${host%]}" "${rest##*:}"
}

# Opens descriptor 3 with bash alone, so that a remote server needs no client tools here.
connect() {
  local host port
  read -r host port < <(place "$1") && { exec 3<>"/dev/tcp/$host/$port"; } 2>/dev/null
}

# get PATH PATTERN: whether a line of the answer matches.
get() {
  printf 'GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' "$1" >&3
  grep -q "$2" <&3
}

# post URL PATH JSON: whether the server responds with 200, on a connection of its own.
post() {
  connect "$1" &&
    printf 'POST %s HTTP/1.1\r\n%b\r\nContent-Length: %d\r\n\r\n%s' "$2" \
      'Host: localhost\r\nConnection: close\r\nAuthorization: Bearer owner\r\nContent-Type: application/json' \
      "${#3}" "$3" >&3 &&
    [[ $(head -n 1 <&3) == 'HTTP/1.1 200'* ]]
}

# Prints a free port below the kernel's range for automatic ports, so that no other process gets it by chance.
free_port() {
  local port
  while :; do
    port=$((20000 + RANDOM % 12000))
    (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null || break
  done
  printf '%s\n' "$port"
}
