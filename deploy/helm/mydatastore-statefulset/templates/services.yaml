{{- $selector := include "mydatastore.selector" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
spec:
  selector: {{ $selector }}
  ports:
    - {name: single, port: 6379, targetPort: single}
    - {name: resp, port: 7101, targetPort: resp}
    - {name: http, port: 8101, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-sentinel
  namespace: {{ .Release.Namespace }}
spec:
  selector: {{ $selector }}
  ports:
    - {name: sentinel, port: 26379, targetPort: sentinel}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  namespace: {{ .Release.Namespace }}
spec:
  clusterIP: None
  # The nodes have to find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: peer, port: 9101, targetPort: peer}
    - {name: http, port: 8101, targetPort: http}
