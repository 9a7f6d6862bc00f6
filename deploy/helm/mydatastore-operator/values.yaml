affinity: {}
image: mydatastore-operator:0.7.0
imagePullSecrets: []
nodeSelector: {}
podAnnotations: {}
priorityClassName: ''
replicas: 2
resources:
  limits:
    memory: 128Mi
  requests:
    cpu: 20m
    memory: 32Mi
tolerations:
- effect: NoExecute
  key: node.kubernetes.io/not-ready
  operator: Exists
  tolerationSeconds: 10
- effect: NoExecute
  key: node.kubernetes.io/unreachable
  operator: Exists
  tolerationSeconds: 10
topologySpreadConstraints:
- labelSelector:
    matchLabels:
      app.kubernetes.io/name: mds-operator
  matchLabelKeys:
  - pod-template-hash
  maxSkew: 1
  nodeTaintsPolicy: Honor
  topologyKey: kubernetes.io/hostname
  whenUnsatisfiable: DoNotSchedule
