# A cluster with TLS, users and network policies. Requires cert-manager (https://cert-manager.io) and the operator.
#
# First create the namespace and the Secrets, which should not be stored in a file:
#
#   kubectl create namespace shops
#   new() { openssl rand -hex 32 | tr -d '\n' | kubectl -n shops create secret generic "$@"; }
#   new shop-gossip --from-file=gossip.key=/dev/stdin
#   new shop-operator --from-file=password=/dev/stdin --from-literal=username=operator
#   new shop-app --from-file=password=/dev/stdin
#   new shop-metrics --from-file=password=/dev/stdin --from-literal=username=metrics
#   kubectl apply -f deploy/kubernetes/examples/secure.yaml
#
# Without cert-manager, omit the Issuers, the Certificates and `tls.secretName`. The operator then creates the certificates.
#
# Pods in the namespace with the label `shop-client: "true"` can connect to the Redis ports and log in as `app`.
# Their URL is rediss://app:PASSWORD@shop.shops.svc:6379/0, and they need `ca.crt` from the Secret shop-tls.
apiVersion: v1
kind: Namespace
metadata:
  name: shops
  labels:
    # The nodes comply with the strictest Pod Security Standard.
    pod-security.kubernetes.io/enforce: restricted
---
# A CA for this cluster only, because any certificate that it signs can authenticate as a user or a node.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: self-signed, namespace: shops}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: shop-authority, namespace: shops}
spec:
  isCA: true
  commonName: shop authority
  secretName: shop-authority
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: shop-authority, namespace: shops}
spec: {ca: {secretName: shop-authority}}
---
# One certificate for all nodes. cert-manager renews it, and the nodes reload it without a restart.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: shop-tls, namespace: shops}
spec:
  secretName: shop-tls
  dnsNames:
    - node.mydatastore # the name that nodes and the operator verify
    - shop # the names of the Service
    - shop.shops
    - shop.shops.svc
    - shop.shops.svc.cluster.local
    - "*.shop-peers.shops.svc" # individual nodes, to which Redis Cluster and Sentinel clients are sent
    - "*.shop-peers.shops.svc.cluster.local"
    - localhost
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {name: shop-authority, kind: Issuer}
---
apiVersion: mydatastore.dev/v1alpha1
kind: MyDataStore
metadata: {name: shop, namespace: shops}
spec:
  size: 3
  image: mydatastore:0.7.0
  storage: {size: 10Gi}
  singleRedis: {port: 6379} # a standalone Redis, with Sentinel
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 512Mi}
  tls:
    secretName: shop-tls
    gossipSecretName: shop-gossip
  credentialsSecretName: shop-operator
  users:
    - {name: default, enabled: false} # every client must log in
    - name: app
      rules: ["~*", "&*", "+@all", "-@dangerous", "+info"] # enough for job queues
      passwords: [{name: shop-app}]
    - name: metrics
      rules: [+mds.metrics]
      passwords: [{name: shop-metrics}]
  network:
    redisFrom:
      - podSelector: {matchLabels: {shop-client: "true"}}
    # Only the operator (always allowed) and Prometheus can reach the HTTP port.
    httpFrom:
      - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        podSelector: {matchLabels: {app.kubernetes.io/name: prometheus}}
