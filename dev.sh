#!/usr/bin/env bash
# Shortcuts for common development tasks: ./dev.sh help
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

session=mydatastore
compose_file=deploy/compose/compose.yaml
image=${MYDATASTORE_IMAGE:-mydatastore:dev}
operator_image=${MDS_OPERATOR_IMAGE:-mds-operator:dev}
namespace=${NAMESPACE:-mydatastore}
operator_namespace=mydatastore-system
# Where a container of Compose has the password.
password_file=/data/secrets/password

usage() {
    cat <<'TEXT'
./dev.sh COMMAND

  dc            build the image, start Compose, and open a tmux session that monitors it
  dc!           stop that session and Compose, and delete all data
  dc-password   print the generated password of the user default
  dc-e2e        run a k6 load test through the load balancer, verifying every read
  dc-pprof [S]  write a CPU profile of a running node to profile.svg (S seconds, default 10)
  scale N       scale Compose to N nodes; removed nodes hand over their data
  renew         replace all Compose nodes one at a time without downtime, to apply a new image or settings

  k8-init       create a fresh local Kubernetes cluster with a metrics server
  k8            install the operator and a cluster, built from this checkout
  k8-operator   run the operator on this machine instead of in the cluster; it must reach the pods, despite their network policies
  k8-r          rebuild and load the images, restart the operator, and restart the nodes one at a time
  k8!           delete everything that k8 installed
  k8-e2e        run the operator's end-to-end tests

  test [FILTER]   run cargo test
  rtest [FILTER]  run cargo test whenever a file changes
  deps            update dependencies within their version requirements
  help            print this text
TEXT
}

fail() {
    echo "$*" >&2
    exit 1
}

# need COMMAND HOW-TO-GET-IT
need() {
    command -v "$1" >/dev/null || fail "$1 is required: $2"
}

compose() {
    if docker compose version >/dev/null 2>&1; then
        docker compose -f "$compose_file" "$@"
    elif command -v docker-compose >/dev/null; then
        docker-compose -f "$compose_file" "$@"
    else
        fail "docker compose is required: https://docs.docker.com/compose/install/"
    fi
}

need_docker() {
    need docker "https://docs.docker.com/engine/install/"
    docker info >/dev/null 2>&1 || fail "cannot connect to the Docker engine: start it (systemctl start docker), or set DOCKER_HOST"
}

need_kubectl() {
    need kubectl "https://kubernetes.io/docs/tasks/tools/"
    kubectl version >/dev/null 2>&1 || fail "cannot connect to Kubernetes: run ./dev.sh k8-init, or set KUBECONFIG"
}

need_part() {
    [ -e "$1" ] || fail "$1 is missing from this checkout, and this command requires it"
}

# The image, by the musl target where it is installed, else in full inside Docker.
build_image() {
    if rustup target list --installed 2>/dev/null | grep -q musl; then
        deploy/image/build "$image"
    else
        docker build -f deploy/image/Dockerfile -t "$image" .
    fi
}

# Puts an image where the current Kubernetes finds it.
load_image() {
    if [ -n "${LOAD_IMAGE:-}" ]; then
        docker save "$1" | sh -c "$LOAD_IMAGE"
        return
    fi
    case $(kubectl config current-context) in
        kind-*) kind load docker-image "$1" ;;
        k3d-*) k3d image import "$1" ;;
        minikube) minikube image load "$1" ;;
        *) fail "set LOAD_IMAGE to a command that reads an image archive from standard input" ;;
    esac
}

load_images() {
    build_image
    if rustup target list --installed 2>/dev/null | grep -q musl; then
        deploy/image/build-operator "$operator_image"
    else
        docker build -f deploy/image/Dockerfile.operator -t "$operator_image" .
    fi
    load_image "$image"
    load_image "$operator_image"
}

# The manifests, with the image that was built here.
operator_manifests() {
    kubectl kustomize deploy/kubernetes | sed "s|image: mydatastore-operator:.*|image: $operator_image|"
}

# A cluster of three stores of the present code. Its volumes go with it: it is for trying things out.
dev_cluster() {
    cat <<YAML
apiVersion: v1
kind: Namespace
metadata: {name: $namespace}
---
apiVersion: mydatastore.dev/v1alpha1
kind: MyDataStore
metadata: {name: dev, namespace: $namespace}
spec:
  size: 3
  image: "$image"
  imagePullPolicy: IfNotPresent
  storage: {size: 1Gi}
  volumeRetention: {whenScaled: Delete, whenDeleted: Delete}
  resources: {requests: {cpu: 100m, memory: 128Mi}}
YAML
}

k8_init() {
    need kubectl "https://kubernetes.io/docs/tasks/tools/"
    if [ -n "${LOCAL_KUBE:-}" ]; then
        [ ! -x "$LOCAL_KUBE/down.sh" ] || "$LOCAL_KUBE/down.sh"
        METRICS=1 "$LOCAL_KUBE/up.sh"
        return
    elif command -v kind >/dev/null; then
        kind delete cluster && kind create cluster
    elif command -v k3d >/dev/null; then
        k3d cluster delete && k3d cluster create
    elif command -v minikube >/dev/null; then
        minikube delete && minikube start --addons metrics-server
    else
        fail "kind, k3d or minikube is required (https://kind.sigs.k8s.io); or set LOCAL_KUBE to a directory with up.sh and down.sh scripts that start and stop a cluster"
    fi
    # However it is installed, this is what an autoscaler asks.
    kubectl get apiservice v1beta1.metrics.k8s.io >/dev/null 2>&1 ||
        echo "autoscaling by CPU needs a metrics server, and none is installed: https://github.com/kubernetes-sigs/metrics-server"
}

verb=${1:-help}
shift || true
case $verb in
    dc)
        need_docker
        need tmux "apt install tmux"
        build_image
        compose up -d
        compose logs --no-log-prefix users
        tmux kill-session -t "$session" 2>/dev/null || true
        tmux new-session -d -s "$session" -c "$PWD" "docker logs -f \$(docker ps -qf label=com.docker.compose.service=nginx); exec \$SHELL"
        tmux split-window -h -t "$session" -c "$PWD" "exec \$SHELL"
        # Whichever store runs, as the ones before it may have been killed. Below both, because the table is wide.
        tmux split-window -f -t "$session" -c "$PWD" "watch -n 2 'docker exec \$(docker ps -qf label=com.docker.compose.service=store | head -1) /mydatastore status --password-file $password_file'"
        if [ -t 1 ]; then tmux attach -t "$session"; else echo "tmux attach -t $session"; fi
        ;;
    'dc!')
        need_docker
        tmux kill-session -t "$session" 2>/dev/null || true
        # All data goes: there is nobody to hand it over to.
        compose kill
        compose down -v --remove-orphans
        ;;
    dc-password)
        need_docker
        compose run --rm -T password
        ;;
    dc-e2e)
        need k6 "https://grafana.com/docs/k6/latest/set-up/install-k6/"
        if [ -z "${BASE_URL:-}" ]; then
            need_docker
            # Each byte is escaped for the URL. A cluster without a password accepts any.
            password=$(compose run --rm -T --entrypoint cat password "$password_file" | od -An -v -tx1 | tr -d '\n' | tr ' ' %)
            export BASE_URL=http://default:$password@localhost:8080
        fi
        k6 run e2e/load.js
        k6 run e2e/original.js
        ;;
    dc-pprof)
        need_docker
        [[ ${1:-10} =~ ^[1-9][0-9]?$ ]] || fail "usage: ./dev.sh dc-pprof [S], where S is 1 to 60 seconds"
        compose exec -T store /mydatastore profile --password-file "$password_file" --seconds "${1:-10}" --out - >profile.svg.part || {
            rm -f profile.svg.part
            fail "profiling failed: check that Compose is running (./dev.sh dc)"
        }
        mv profile.svg.part profile.svg
        echo "profile.svg"
        ;;
    renew)
        need_docker
        stores=$(compose ps -q store)
        [ -n "$stores" ] || fail "no node is running: start Compose with ./dev.sh dc"
        compose run --rm -T prepare
        more=$(($(wc -l <<<"$stores") + 1))
        for old in $stores; do
            # It serves when it is healthy. The old one hands over what it holds before it ends.
            compose up -d --wait --no-deps --no-recreate --scale "store=$more" store
            docker stop --time 150 "$old" >/dev/null
            docker rm "$old" >/dev/null
        done
        ;;
    scale)
        [[ ${1:-} =~ ^[1-9][0-9]*$ ]] || fail "usage: ./dev.sh scale N, where N is the number of nodes"
        need_docker
        compose up -d --no-recreate --scale "store=$1"
        ;;
    k8-init) k8_init ;;
    k8)
        need_part deploy/kubernetes
        need_kubectl
        need_docker
        load_images
        operator_manifests | kubectl apply --server-side --force-conflicts -f -
        kubectl wait crd/mydatastores.mydatastore.dev --for=condition=Established --timeout=60s
        dev_cluster | kubectl apply -f -
        kubectl -n "$operator_namespace" rollout status deployment/mds-operator --timeout=120s
        kubectl -n "$namespace" wait mds/dev --for=condition=Ready --timeout=180s
        kubectl -n "$namespace" get mds,pods
        echo "the password: kubectl -n $namespace get secret dev-default-password -o jsonpath='{.data.password}' | base64 -d"
        ;;
    'k8!')
        need_part deploy/kubernetes
        need_kubectl
        # Resources first, while the operator is there to see to their volumes.
        if kubectl get crd mydatastores.mydatastore.dev >/dev/null 2>&1; then
            kubectl delete mds --all --namespace "$namespace" --timeout=60s
        fi
        kubectl delete namespace "$namespace" --ignore-not-found
        kubectl delete --ignore-not-found -k deploy/kubernetes
        ;;
    k8-operator)
        need_part crates/operator
        need_kubectl
        # Both would have to agree by the lease who leads; this one is to.
        kubectl -n "$operator_namespace" scale deployment/mds-operator --replicas 0
        echo "the operator in the cluster is stopped; to restart it, run: kubectl -n $operator_namespace scale deployment/mds-operator --replicas 1"
        cargo run --release -p mds-operator -- run --lease-namespace "$operator_namespace" "$@"
        ;;
    k8-r)
        need_part deploy/kubernetes
        need_kubectl
        need_docker
        load_images
        kubectl -n "$operator_namespace" rollout restart deployment/mds-operator
        kubectl -n "$operator_namespace" rollout status deployment/mds-operator --timeout=120s
        # Pods of this strategy are replaced by the operator, each when the data allows it.
        kubectl -n "$namespace" rollout restart statefulset
        ;;
    k8-e2e)
        need_part e2e/k8s/run
        need_kubectl
        MYDATASTORE_IMAGE=$image MDS_OPERATOR_IMAGE=$operator_image e2e/k8s/run "$@"
        ;;
    test)
        need cargo "https://rustup.rs"
        cargo test --workspace "$@"
        ;;
    rtest)
        need cargo "https://rustup.rs"
        need watchexec "cargo install watchexec-cli"
        watchexec --exts rs,toml -- cargo test --workspace "$@"
        ;;
    deps)
        need cargo "https://rustup.rs"
        cargo update
        ;;
    help | -h | --help) usage ;;
    *)
        usage >&2
        fail "unknown command: $verb"
        ;;
esac
