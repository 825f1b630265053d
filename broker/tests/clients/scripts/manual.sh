#!/usr/bin/env bash
# Precedes the examples of a page of the manual, and does what a reader does in between: keeps a broker running in
# another terminal, and enters passwords. `manual.rs` replaces the ports, here as in the examples.
set -euo pipefail
export DUNLIN__ADMIN__ADDRESS=127.0.0.1:9883
broker=

stop_broker() {
    if [ -n "$broker" ]; then
        kill "$broker"
        wait "$broker"
        broker=
    fi
}

dunlin() {
    local port=(-p 1883)
    [[ " $* " != *" -"[pL]" "* ]] || port=()
    case "$*" in
        serve*)
            stop_broker
            # The time limit ends the broker if the test has to kill this shell.
            timeout 300 "$DUNLIN" "$@" "${port[@]}" >broker.log 2>&1 &
            broker=$!
            local config=()
            if grep -qs '^admin\.tls' dunlin.toml; then config=(--config dunlin.toml); fi
            "$DUNLIN" ready --wait 60 "${config[@]}"
            ;;
        pub*" -u "*) MQTT_PASSWORD=${MQTT_PASSWORD:-secret} "$DUNLIN" "$@" "${port[@]}" ;;
        pub* | sub*) "$DUNLIN" "$@" "${port[@]}" ;;
        bench*) "$DUNLIN" "$@" --broker 127.0.0.1:1883 --warm-up 0.1 --seconds 0.2 ;;
        passwd*--delete | users*--generate*) "$DUNLIN" "$@" ;;
        passwd* | "users add"* | "users passwd"*) "$DUNLIN" "$@" --password-stdin <<<secret ;;
        *) "$DUNLIN" "$@" ;;
    esac
}

curl() {
    command curl --fail --silent --show-error --noproxy '*' "$@"
    # JSON responses don't end with a line break.
    echo
}

trap '[ $? = 0 ] || cat broker.log; stop_broker' EXIT
dunlin serve
# Gives the examples for the store something to show.
dunlin pub -t kept -m stored -q 1 -r
