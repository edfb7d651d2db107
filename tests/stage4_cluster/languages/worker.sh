# The same work as worker.py, with curl.
set -eu
name=$1
shift
servers=("$@")
requests=0
failovers=0

# Repeat a request with one key until a server answers, and set status and body.
send() {
    local method=$1 target=$2 reply
    shift 2
    requests=$((requests + 1))
    while true; do
        reply=$(curl -s --max-time 60 -w '%{http_code}' -X "$method" -H "Idempotency-Key: $name-$requests" "$@" \
            "${servers[failovers % ${#servers[@]}]}$target") || reply=000
        status=${reply: -3}
        body=${reply%???}
        case $status in
        200 | 201) [[ -z $body ]] || return 0 ;; # curl accepts a response that is cut off within its headers.
        204 | 404 | 409 | 412) return 0 ;;
        400 | 422 | 500) echo "$method $target: $body" >&2 && exit 1 ;;
        esac
        failovers=$((failovers + 1))
        sleep 0.1
    done
}

exists() {
    send GET "/files/$1"
    [[ $status == 200 ]]
}

deposit() {
    send GET /files/balance
    local balance=$body
    if exists "freeze/$name"; then kill -STOP $$; fi
    send POST /transaction -d '{"steps": [
        {"do": "check", "path": "lock", "version": '"$token"'},
        {"do": "write", "path": "balance", "text": "'$((balance + 1))'"},
        {"do": "append", "path": "tokens", "text": "'"$token"' "}]}'
    if [[ $status == 200 ]]; then echo "deposited $token"; else echo "fenced $token"; fi
}

until exists stop; do
    send POST '/files/counter?incr=1'
    echo "counted $body"
    item=$name.$requests
    send POST /transaction -d '{"steps": [{"do": "append", "path": "list", "text": "'"$item"' "}]}'
    echo "listed $item"
    send POST '/locks/lock?expires_in=3&wait=50'
    if [[ $status == 201 ]]; then
        token=${body//[^0-9]/}
        deposit
        send DELETE "/locks/lock?token=$token"
    fi
    sleep 0.1
done
