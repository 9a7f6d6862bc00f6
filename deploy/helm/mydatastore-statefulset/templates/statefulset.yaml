{{- $name := .Release.Name }}
{{- $selector := include "mydatastore.selector" . }}
{{- $domain := printf "%s-peers.%s.svc" $name .Release.Namespace }}
{{- $hosts := list }}
{{- range until 3 }}
{{- $hosts = append $hosts (printf "%s-%d.%s" $name . $domain) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
spec:
  replicas: {{ len $hosts }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: Parallel
  # A restarted node catches up before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity: {{ toJson .Values.affinity }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $selector }}
        {{- end }}
      containers:
        - name: mydatastore
          image: {{ .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          args:
            - start
            - --join={{ join "," $hosts }}
            - --advertise=$(MYDATASTORE_NAME).{{ $domain }}
            - --token-file=/etc/mydatastore/token
            - --sentinel-listen=0.0.0.0:26379
            - {{ printf "--sentinel-names=%s" (join "," .Values.masterNames) | quote }}
            {{- range .Values.options }}
            - {{ kindIs "string" . | ternary . (toJson .) | quote }}
            {{- end }}
          env:
            - name: MYDATASTORE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Commands in `kubectl exec` read it too.
            - name: MYDATASTORE_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "mydatastore.secret" . }}, key: password}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: single, containerPort: 6379}
            - {name: replica, containerPort: 10101}
            - {name: sentinel, containerPort: 26379}
            - {name: resp, containerPort: 7101}
            - {name: http, containerPort: 8101}
            - {name: peer, containerPort: 9101}
            - {name: gossip, containerPort: 9101, protocol: UDP}
          resources: {{ toJson .Values.resources }}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # The Services stop sending new connections before the node closes its ports.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/mydatastore, readOnly: true}
            {{- range .Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: secrets
          secret:
            secretName: {{ include "mydatastore.secret" . }}
            items: [{key: token, path: token}]
            defaultMode: 0440
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: {{ .Values.storage.size }}
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
