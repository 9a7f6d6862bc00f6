# A database with a generated password, and an application that reads it from the Secret shop-default-password.
# Requires the operator.
#
#   kubectl create namespace shops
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
          command: [redis-cli, -e, -h, shop, -p, "6379", -r, "-1", -i, "1", INCR, visits]
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: shop-default-password, key: password}}
            # Most applications take a URL. redis-cli would show it in the process list.
            - name: REDIS_URL
              value: redis://default:$(REDISCLI_AUTH)@shop.shops.svc:6379/0
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      terminationGracePeriodSeconds: 1
