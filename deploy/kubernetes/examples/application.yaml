# A database with a password, and an application that finds it through REDIS_URL. Requires the operator.
#
# First create the namespace and the Secrets, which should not be stored in a file:
#
#   kubectl create namespace shops
#   new() { kubectl -n shops create secret generic "$@"; }
#   password=$(openssl rand -hex 32)
#   new shop-operator --from-literal=username=operator --from-literal=password=$(openssl rand -hex 32)
#   new shop-redis --from-literal=password=$password --from-literal=url=redis://default:$password@shop.shops.svc:6379/0
#   kubectl apply -f deploy/kubernetes/examples/application.yaml
#   kubectl -n shops wait mds/shop --for=condition=Ready --timeout=5m
#   kubectl -n shops logs --follow deployment/visits
apiVersion: mydatastore.dev/v1alpha1
kind: MyDataStore
metadata: {name: shop, namespace: shops}
spec:
  size: 3
  image: mydatastore:0.7.0
  singleRedis: {port: 6379}
  storage: {size: 10Gi}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 512Mi}
  credentialsSecretName: shop-operator
  users:
    # Enough for job queues such as Sidekiq, Celery and BullMQ, without FLUSHALL, CONFIG or administration.
    - name: default
      rules: ["~*", "&*", "+@all", "-@dangerous", "+info"]
      passwords: [{name: shop-redis}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: visits, namespace: shops}
spec:
  selector: {matchLabels: {app: visits}}
  template:
    metadata: {labels: {app: visits}}
    spec:
      containers:
        # Put your application here. This one increments a counter once a second. It exits, and is
        # restarted, if the database is not ready yet.
        - name: visits
          image: redis:7.4
          command: [redis-cli, -e, --no-auth-warning, -u, $(REDIS_URL), -r, "-1", -i, "1", INCR, visits]
          env:
            - name: REDIS_URL
              valueFrom: {secretKeyRef: {name: shop-redis, key: url}}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      terminationGracePeriodSeconds: 1
