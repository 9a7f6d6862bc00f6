{{- if not .Values.secretName }}
{{- $name := include "mydatastore.secret" . }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- /* A join token is 32 random bytes and the first 4 bytes of their SHA-256, in hex. */}}
{{- $random := randBytes 32 | b64dec }}
{{- $token := printf "mds1-%x%s" $random (sha256sum $random | trunc 8) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  # The volumes outlive the release, and their nodes need the same token.
  annotations: {helm.sh/resource-policy: keep}
data:
  password: {{ $kept.password | default (randAlphaNum 32 | b64enc) | quote }}
  token: {{ $kept.token | default ($token | b64enc) | quote }}
{{- end }}
